package durable

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/heliosdb/helios/internal/testkit/must"
)

func TestReplaceLeavesOnlyTheNewFile(t *testing.T) {
	dir := t.TempDir()
	path := filepath.Join(dir, "f")
	for _, text := range []string{"first", "the second one"} {
		must.OK(t, Replace(path, []byte(text), 0o600))
		got, err := os.ReadFile(path)
		if err != nil || string(got) != text {
			t.Errorf("the file contains %q, %v; want %q", got, err, text)
		}
	}
	entries, err := os.ReadDir(dir)
	if err != nil || len(entries) != 1 {
		t.Errorf("the directory contains %v, %v; want only the file", entries, err)
	}
	if info, err := os.Stat(path); err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("Stat = %v, %v; want mode 0600", info, err)
	}
	if err := Replace(filepath.Join(dir, "missing", "f"), nil, 0o600); err == nil {
		t.Error("Replace succeeds in a missing directory")
	}
}

func TestLockIsExclusive(t *testing.T) {
	mine := errors.New("taken")
	path := filepath.Join(t.TempDir(), "lock")
	first, err := Lock(path, mine)
	must.OK(t, err)
	if _, err := Lock(path, mine); !errors.Is(err, mine) {
		t.Errorf("second Lock = %v, want %v", err, mine)
	}
	must.OK(t, first.Close())
	again, err := Lock(path, mine)
	if err != nil {
		t.Fatalf("Lock after Close = %v", err)
	}
	again.Close()
}
