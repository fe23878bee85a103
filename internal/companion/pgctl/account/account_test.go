package account

import (
	"os"
	"testing"
)

func TestRootRunsTheServerAsTheOwnerOfItsDirectory(t *testing.T) {
	dir := t.TempDir()
	got, err := OwnerOf(dir)
	want, noUser := Server()
	if err != nil || noUser != nil || got.UID != want.UID || got.GID != want.GID {
		t.Errorf("OwnerOf our own directory = %+v, %v, want %+v, %v", got, err, want, noUser)
	}
	if os.Geteuid() != 0 {
		return
	}
	if err := os.Chown(dir, 1, 1); err != nil { // user 1 (daemon) exists everywhere
		t.Fatal(err)
	}
	if got, err := OwnerOf(dir); err != nil || got.UID != 1 || !got.change {
		t.Errorf("OwnerOf a directory of user 1 = %+v, %v", got, err)
	}
}
