package pglog

import (
	"errors"
	"io"
	"os"
)

// An Output is the file to which a server appends its standard error. The zero value is no file.
type Output struct {
	Path     string
	Previous string // receives the content at a rotation; it must be in a directory of helios
}

// Exceeds reports whether the file has more than limit bytes. A link counts as empty: its target is the operator's.
func (o Output) Exceeds(limit int64) bool {
	info, err := os.Lstat(o.Path)
	return err == nil && info.Mode().IsRegular() && info.Size() > limit
}

// Rotate moves the last limit bytes of the file to Previous, and empties the file. The processes of the server keep their
// descriptor, so the file cannot be renamed. They continue at its beginning, because of O_APPEND. If the
// volume is full, Previous gets only the lines that [EndOf] reads.
func (o Output) Rotate(limit int64) error {
	log, err := os.OpenFile(o.Path, os.O_RDWR, 0)
	if err != nil {
		return err
	}
	defer log.Close() //nolint:errcheck // nothing was written to it
	previous, err := os.OpenFile(o.Previous, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err == nil {
		if err = errors.Join(copyEnd(previous, log, limit), previous.Close()); err == nil {
			return log.Truncate(0)
		}
	}
	last := tail(o.Path)
	return errors.Join(err, log.Truncate(0), os.WriteFile(o.Previous, []byte(last), 0o600))
}

// copyEnd copies the last limit bytes of a log, and what the server appends meanwhile.
func copyEnd(to, log *os.File, limit int64) error {
	size, err := log.Seek(0, io.SeekEnd)
	if err != nil {
		return err
	}
	if _, err := log.Seek(max(0, size-limit), io.SeekStart); err != nil {
		return err
	}
	_, err = io.Copy(to, io.LimitReader(log, 2*limit))
	return err
}
