package config

import (
	"fmt"
	"strings"

	"github.com/heliosdb/helios/internal/companion/confline"
)

// entry is one line of a file.
type entry struct {
	name, value string
	line        int
}

// parseFile parses the syntax of postgresql.conf. A line has a name and a value, with or
// without an equals sign between them. Text is in single quotes, and a comment begins
// with #. PostgreSQL uses the last of several lines with the same name; parseFile returns
// all of them.
func parseFile(content string) ([]entry, error) {
	var entries []entry
	for i, line := range strings.Split(content, "\n") {
		e, err := parseLine(line)
		if err != nil {
			return nil, fmt.Errorf("line %d: %w", i+1, err)
		}
		if e.name != "" {
			e.line = i + 1
			entries = append(entries, e)
		}
	}
	return entries, nil
}

// parseLine parses one line. The name is empty if the line has no setting.
func parseLine(line string) (entry, error) {
	name, value, err := confline.Parse(line)
	switch {
	case strings.HasPrefix(name, "include"):
		return entry{}, fmt.Errorf("%s: include is not supported; use one file and --config", name)
	case err != nil:
		return entry{}, err
	}
	return entry{name: name, value: value}, nil
}
