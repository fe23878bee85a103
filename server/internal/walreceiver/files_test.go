package walreceiver

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/heliosdb/helios/wal"
)

const size = 1 << 20

func TestSegmentsHaveFullSizeAndAreWrittenInPlace(t *testing.T) {
	f := files{dir: t.TempDir(), size: size}
	first, second := filepath.Join(f.dir, f.size.Name(2, 3*size)), filepath.Join(f.dir, f.size.Name(2, 4*size))
	if err := os.WriteFile(first, bytes.Repeat([]byte("o"), size), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(f.write(wal.Position{Timeline: 2, LSN: 4*size - 2}, []byte("abcd")), f.close()); err != nil {
		t.Fatal(err)
	}
	for path, want := range map[string][]byte{
		first:  append(bytes.Repeat([]byte("o"), size-2), "ab"...),
		second: append([]byte("cd"), make([]byte, size-2)...),
	} {
		if got, err := os.ReadFile(path); err != nil || !bytes.Equal(got, want) {
			t.Errorf("%s has %d bytes, %v; want %d bytes with the WAL in its place", path, len(got), err, len(want))
		}
	}
	if entries, _ := os.ReadDir(f.dir); len(entries) != 2 {
		t.Errorf("the directory has %v, want the two segments", entries)
	}
}

func TestASegmentThatTheServerReplacesIsNoticed(t *testing.T) {
	f := files{dir: t.TempDir(), size: size}
	recycled := filepath.Join(f.dir, "old")
	err := errors.Join(
		f.write(wal.Position{Timeline: 1, LSN: size}, []byte("ab")),
		os.WriteFile(recycled, nil, 0o600), os.Rename(recycled, filepath.Join(f.dir, f.size.Name(1, size))),
	)
	if err != nil {
		t.Fatal(err)
	}
	if err := f.close(); !errors.Is(err, errReplaced) {
		t.Errorf("close() = %v, want %v", err, errReplaced)
	}
}

func TestAHistoryFileIsNotReplaced(t *testing.T) {
	f := files{dir: t.TempDir(), size: size}
	for range 2 {
		if err := f.writeHistory(2, []byte("1\t0/3000000\tfirst\n")); err != nil {
			t.Fatal(err)
		}
	}
	if err := f.writeHistory(2, []byte("1\t0/4000000\tsecond\n")); err == nil {
		t.Error("writeHistory accepted another history of timeline 2")
	}
}
