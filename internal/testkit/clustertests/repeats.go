package main

import (
	"errors"
	"io/fs"
	"os"
	"strings"
)

// repeats counts the repeated tests, over several runs if it has a file.
type repeats struct {
	file  string   // one name on each line; "" for no file
	added []string // names added in this run
}

// add records that a test is repeated. It returns false if the limit is reached.
func (r *repeats) add(name string) (bool, error) {
	before := 0
	if r.file != "" {
		text, err := os.ReadFile(r.file)
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return false, err
		}
		before = strings.Count(string(text), "\n") - len(r.added)
	}
	if before+len(r.added) >= maxRepeats {
		return false, nil
	}
	r.added = append(r.added, name)
	return true, appendTo(r.file, []byte(name+"\n"))
}

// appendTo adds text to the end of a file. It does nothing if the file's name is "".
func appendTo(file string, text []byte) error {
	if file == "" {
		return nil
	}
	f, err := os.OpenFile(file, os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o644)
	if err != nil {
		return err
	}
	_, err = f.Write(text)
	return errors.Join(err, f.Close())
}
