package pgconf

import (
	"errors"
	"maps"
	"os"
	"path/filepath"
	"testing"

	"github.com/heliosdb/helios/internal/companion/datadir"
)

func TestIncludesAreReadInTheOrderOfPostgreSQL(t *testing.T) {
	dir, source := t.TempDir(), t.TempDir()
	write := func(path, text string) {
		if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, []byte(text), 0o600)); err != nil {
			t.Fatal(err)
		}
	}
	write(filepath.Join(source, SharedFile), "shared = source\n")
	for name, text := range map[string]string{
		"postgresql.conf": "a = main\nb = main\ninclude_dir 'conf.d'\ninclude_if_exists 'missing'\nc = main\n" +
			"include '" + filepath.Join(source, SharedFile) + "'\ninclude '" + datadir.SettingsFile + "'\n",
		"conf.d/1.conf":      "b = first\nc = first\ninclude '../circle'\n",
		"conf.d/2.conf":      "b = second\n",
		"conf.d/.3.conf":     "hidden = yes\n",
		"circle":             "d = circle\ninclude 'circle'\n",
		SharedFile:           "shared = backup\n",
		datadir.SettingsFile: "a = ours\n",
	} {
		write(filepath.Join(dir, name), text)
	}

	got, want := map[string]string{}, map[string]string{"a": "main", "b": "second", "c": "main", "d": "circle", "shared": "source"}
	if readConfFile(filepath.Join(dir, "postgresql.conf"), got); !maps.Equal(got, want) {
		t.Errorf("settings of a server = %v, want %v", got, want)
	}
	want["a"], want["shared"] = "ours", "backup"
	backup := Reader{RestoredIn: dir}
	backup.Read(filepath.Join(dir, "postgresql.conf"), MaxIncludes)
	if got := backup.Values(); !maps.Equal(got, want) {
		t.Errorf("settings of a backup = %v, want %v", got, want)
	}
}
