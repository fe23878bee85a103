package pgctl

import (
	"maps"
	"os"
	"path/filepath"
	"testing"
)

func TestIncludesAreReadInTheOrderOfPostgreSQL(t *testing.T) {
	dir, source := t.TempDir(), t.TempDir()
	ok(t, os.Mkdir(filepath.Join(dir, "conf.d"), 0o700))
	ok(t, WriteFile(filepath.Join(source, SharedFile), "shared = source\n"))
	for name, text := range map[string]string{
		"postgresql.conf": "a = main\nb = main\ninclude_dir 'conf.d'\ninclude_if_exists 'missing'\nc = main\n" +
			"include '" + filepath.Join(source, SharedFile) + "'\ninclude '" + settingsFile + "'\n",
		"conf.d/1.conf":  "b = first\nc = first\ninclude '../circle'\n",
		"conf.d/2.conf":  "b = second\n",
		"conf.d/.3.conf": "hidden = yes\n",
		"circle":         "d = circle\ninclude 'circle'\n",
		SharedFile:       "shared = backup\n",
		settingsFile:     "a = ours\n",
	} {
		ok(t, WriteFile(filepath.Join(dir, name), text))
	}

	got, want := map[string]string{}, map[string]string{"a": "main", "b": "second", "c": "main", "d": "circle", "shared": "source"}
	if readConfFile(filepath.Join(dir, "postgresql.conf"), got); !maps.Equal(got, want) {
		t.Errorf("settings of a server = %v, want %v", got, want)
	}
	want["a"], want["shared"] = "ours", "backup"
	if got := readBackupConfig(dir).values(); !maps.Equal(got, want) {
		t.Errorf("settings of a backup = %v, want %v", got, want)
	}
}
