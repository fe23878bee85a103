package pgfiles

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

var serviceFileKey = regexp.MustCompile(`servicefile\s*=\s*'?([^\s&']+)`)

// Environment returns a text that changes with all that gives conninfo its meaning: the variables of PostgreSQL and of the
// driver, and the service files. It may contain passwords. It is much faster than parsing.
func Environment(conninfo string) string {
	parts := slices.DeleteFunc(os.Environ(), func(variable string) bool {
		return !strings.HasPrefix(variable, "PG") && !strings.HasPrefix(variable, "HELIOS_DRIVER_")
	})
	slices.Sort(parts)
	home, _ := os.UserHomeDir() // without it, there is no default file
	parts = append(parts, home)
	if !strings.Contains(conninfo, "service") && os.Getenv("PGSERVICE") == "" {
		return strings.Join(parts, "\x00")
	}
	paths := []string{os.Getenv("PGSERVICEFILE"), filepath.Join(home, ".pg_service.conf"), filepath.Join(os.Getenv("PGSYSCONFDIR"), "pg_service.conf")}
	if named := serviceFileKey.FindStringSubmatch(conninfo); named != nil {
		paths = append(paths, named[1])
	}
	for _, path := range paths {
		text, _ := readSmall(path) // parsing reports the error
		parts = append(parts, string(text))
	}
	return strings.Join(parts, "\x00")
}
