package readme

import (
	"flag"
	"os"
	"testing"

	"github.com/heliosdb/helios/internal/testkit/lint"
)

var rewrite = flag.Bool("rewrite", false, "write the generated parts of the documentation")

// Compare fails the test if a table of the documentation does not list exactly these keys. The
// table is found by its file and its name. With the flag -rewrite, Compare writes the table
// instead.
func Compare(t testing.TB, file, name string, keys []lint.Key) {
	t.Helper()
	CompareText(t, file, name, lint.KeyTable(keys))
}

// CompareText is like [Compare], for any generated text between the lines <!-- name --> and <!-- /name -->.
func CompareText(t testing.TB, file, name, text string) {
	t.Helper()
	got, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	want, err := lint.WithKeyTable(string(got), name, text)
	if err != nil {
		t.Fatalf("%s: %v", file, err)
	}
	if string(got) == want {
		return
	}
	if !*rewrite {
		t.Fatalf("the part %q of %s differs from the code: run make docs", name, file)
	}
	if err := os.WriteFile(file, []byte(want), 0o644); err != nil {
		t.Fatal(err)
	}
}
