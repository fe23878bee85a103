package dsn

import (
	"regexp"
	"strings"
)

var (
	// pathOption matches search_path in the parameter options, where a backslash escapes a space
	// (pg_split_opts in postinit.c).
	pathOption = regexp.MustCompile(`(?:^|\s)(?:-c\s*|--)(?i:search[_-]path)=((?:\\.|[^\s\\])*)`)
	escaped    = regexp.MustCompile(`\\(.)`)
	// firstName matches the first name of a list, with or without quotes (SplitIdentifierString in varlena.c).
	firstName = regexp.MustCompile(`^\s*(?:"((?:[^"]|"")*)"|([^\s,]*))`)
)

// FirstSchema returns the first schema of the search_path in the parameters for the server; "" if there is none.
// It keeps the case of the name, and replaces $user.
func FirstSchema(params map[string]string, user string) string {
	var path string
	for _, m := range pathOption.FindAllStringSubmatch(params["options"], -1) {
		path = escaped.ReplaceAllString(m[1], "$1")
	}
	for key, value := range params { // the server applies them after options (process_startup_options in postinit.c)
		if strings.EqualFold(key, "search_path") {
			path = value
		}
	}
	m := firstName.FindStringSubmatch(path)
	if name := strings.ReplaceAll(m[1], `""`, `"`) + m[2]; name != "$user" {
		return name
	}
	return user
}
