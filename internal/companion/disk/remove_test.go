package disk

import (
	"errors"
	"os"
	"testing"

	"github.com/heliosdb/helios/internal/testkit/must"
)

func TestOnlySingleEntriesAreRemovedOrReplaced(t *testing.T) {
	t.Chdir(t.TempDir())
	must.OK(t, errors.Join(os.Mkdir("dir", 0o700), os.WriteFile("dir/file", nil, 0o600), os.Mkdir("empty", 0o700), os.Symlink("dir", "link")))
	for call, err := range map[string]error{
		"RemoveFile(empty)":           RemoveFile("empty"),
		"RenameFile(dir, other)":      RenameFile("dir", "other"),
		"RenameFile(dir/file, empty)": RenameFile("dir/file", "empty"),
		"RemoveEmptyDir(dir)":         RemoveEmptyDir("dir"),
		"RemoveEmptyDir(dir/file)":    RemoveEmptyDir("dir/file"),
	} {
		if err == nil || Gone(err) {
			t.Errorf("%s = %v, want a refusal", call, err)
		}
	}
	must.OK(t, errors.Join(RenameFile("link", "renamed"), RemoveFile("renamed"), RemoveEmptyDir("empty")))
	if err := RemoveFile("renamed"); !Gone(err) || !Exists("dir/file") {
		t.Errorf("a second RemoveFile = %v, and the target of the link exists: %t", err, Exists("dir/file"))
	}
}
