package advise

import (
	"fmt"
	"os"
	"strings"
	"testing"
	"unicode/utf16"

	"github.com/rogpeppe/go-internal/txtar"
)

type sample struct{ name, content, want string }

func samples(tb testing.TB) (all []sample) {
	tb.Helper()
	archive, err := txtar.ParseFile("testdata/kinds.txtar")
	if err != nil {
		tb.Fatal(err)
	}
	for _, f := range archive.Files {
		name, want, other := strings.Cut(f.Name, ": ")
		if !other {
			want = "1 of 2"
		}
		all = append(all, sample{name, string(f.Data), want})
	}
	return all
}

// resultOf returns the counts for a file, or the error.
func resultOf(name, content string) (result string, counted bool) {
	w := newRouteCounts()
	var err error
	if strings.HasSuffix(name, ".sql") {
		err = w.addSQLFile(name, strings.NewReader(content))
	} else {
		err = w.addLog(strings.NewReader(content))
	}
	if err != nil {
		return err.Error(), false
	}
	return fmt.Sprintf("%d of %d", w.replica, w.statements), true
}

func TestEachKindOfFileIsReadOrRefused(t *testing.T) {
	for _, s := range samples(t) {
		var windows []byte
		for _, unit := range utf16.Encode([]rune("\ufeff" + strings.ReplaceAll(s.content, "\n", "\r\n"))) {
			windows = append(windows, byte(unit), byte(unit>>8))
		}
		for saved, content := range map[string]string{"plain": s.content, "UTF-16": string(windows), "pasted": "\ufeff" + strings.ReplaceAll(strings.TrimSuffix(s.content, "\n"), "SELECT ", "SELECT\u00a0")} {
			if got, counted := resultOf(s.name, content); got != s.want && (counted || !strings.Contains(got, s.want)) {
				t.Errorf("%s, %s: %s, want %s", s.name, saved, got, s.want)
			}
		}
	}
}

func TestLongExportWithTheNewestEntryFirstIsReadBackwards(t *testing.T) {
	dir := t.TempDir()
	t.Setenv("TMPDIR", dir)
	const statements = 300
	var export strings.Builder
	export.WriteString("timestamp,message\n")
	for n := statements; n > 0; n-- {
		fmt.Fprintf(&export, "%d,\tFOR UPDATE\n%d,LOG:  statement: SELECT '%s'\n", 1001+2*n, 1000+2*n, strings.Repeat("x", 10_000))
	}
	if got, _ := resultOf("export.csv", export.String()); got != fmt.Sprint("0 of ", statements) {
		t.Errorf("%s, want 0 of %d", got, statements)
	}
	if left, _ := os.ReadDir(dir); len(left) > 0 {
		t.Errorf("temporary files remain: %v", left)
	}
}

func TestLinesThatDockerDividesAreJoined(t *testing.T) {
	line := "LOG:  statement: SELECT 1 " + strings.Repeat(" ", dockerLine-28) + "FOR UPDATE"
	log := fmt.Sprintf("{\"log\":%q,\"stream\":\"stderr\"}\n{\"log\":%q,\"stream\":\"stderr\"}\n", line[:dockerLine], line[dockerLine:]+"\n")
	if got, _ := resultOf("json.log", log); got != "0 of 1" {
		t.Errorf("%s, want 0 of 1", got)
	}
}
