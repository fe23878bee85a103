package account

import (
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"

	"github.com/heliosdb/helios/internal/companion/disk"
)

// Install copies a file for the server's user, with its mode. It replaces the target
// atomically and durably.
func (a User) Install(from, to string) error {
	in, err := os.Open(from)
	if err != nil {
		return err
	}
	defer in.Close() //nolint:errcheck // only read
	info, err := in.Stat()
	if err != nil {
		return err
	}
	return a.Replace(to, in, info.Mode().Perm(), true)
}

// CopyNew copies source to a new file of the server's user. The target must not exist.
func (a User) CopyNew(target, source string) error {
	in, err := os.Open(source)
	if err != nil {
		return err
	}
	defer in.Close() //nolint:errcheck // only read
	out, err := os.OpenFile(target, os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	_, err = io.Copy(out, in)
	return errors.Join(err, a.OwnFile(out), out.Close())
}

// Edit changes the text of a file durably.
func (a User) Edit(path string, change func(text string) string) error {
	path = disk.Resolved(path)
	info, err := os.Stat(path)
	if err != nil {
		return err
	}
	text, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	return errors.Join(a.Replace(path, strings.NewReader(change(string(text))), info.Mode().Perm(), true), disk.SyncDir(filepath.Dir(path)))
}
