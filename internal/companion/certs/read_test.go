package certs

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestOnlyFilesThatPostgreSQLWouldMisreadAreRefused(t *testing.T) {
	const block = "-----BEGIN CERTIFICATE-----\r\nAA==\r\n-----END CERTIFICATE-----\r\n"
	file := filepath.Join(t.TempDir(), AuthorityFile)
	for content, want := range map[string]string{
		block: "", "\ufeffsubject=x\r\n" + block: "", "\ufeff" + block: "has a byte order mark", block + "\ufeff" + block: "has a byte order mark",
		strings.Join(strings.Split(block, ""), "\x00") + "\x00": "is in UTF-16",
	} {
		if err := os.WriteFile(file, []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
		if err := checkForPostgres(file); (err == nil) != (want == "") || (err != nil && !strings.HasPrefix(err.Error(), file+" "+want)) {
			t.Errorf("checkForPostgres of %q: %v, want %q", content, err, want)
		}
	}
	if _, err := LoadPair(file, file); err == nil || !strings.Contains(err.Error(), file) {
		t.Errorf("LoadPair without a key: %v, want the name of the file", err)
	}
}
