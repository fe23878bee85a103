package pgfiles

import (
	"cmp"
	"slices"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"
)

// A PassLine is a line of a password file. In each field but Password, * matches any value.
type PassLine struct {
	Host, Port, Database, User, Password string
}

// PassLines returns the lines of a password file as libpq reads them (passwordFromFile in
// fe-connect.c). It leaves out comments, and lines with fewer than five fields.
func PassLines(text string) (lines []PassLine) {
	for line := range strings.Lines(text) {
		fields := passFields(strings.TrimRight(line, "\r\n"))
		if len(fields) >= 5 && !strings.HasPrefix(line, "#") {
			lines = append(lines, PassLine{fields[0], fields[1], fields[2], fields[3], fields[4]})
		}
	}
	return lines
}

// passFields splits a line at its colons. A backslash makes the next byte an ordinary one.
func passFields(line string) (fields []string) {
	var field []byte
	for i := 0; i < len(line); i++ {
		switch {
		case line[i] == '\\' && i+1 < len(line):
			i++
			field = append(field, line[i])
		case line[i] == ':':
			fields, field = append(fields, string(field)), nil
		default:
			field = append(field, line[i])
		}
	}
	return append(fields, string(field))
}

// Text returns the line as it stands in a file, with its line end.
func (l PassLine) Text() string {
	escape := strings.NewReplacer(`\`, `\\`, ":", `\:`).Replace
	host := escape(l.Host)
	if strings.HasPrefix(host, "#") {
		host = `\` + host
	}
	return strings.Join([]string{host, escape(l.Port), escape(l.Database), escape(l.User), escape(l.Password)}, ":") + "\n"
}

// findPassword returns the password of the first line that matches c; "" if there is none. The host of a Unix socket is
// also localhost, and the default of the database is the name of the user.
func findPassword(text string, c *pgconn.Config) string {
	matches := func(field string, values ...string) bool { return field == "*" || slices.Contains(values, field) }
	hosts := []string{c.Host}
	if network, _ := pgconn.NetworkAddress(c.Host, c.Port); network == "unix" {
		hosts = append(hosts, "localhost")
	}
	for _, l := range PassLines(text) {
		server := matches(l.Host, hosts...) && matches(l.Port, strconv.Itoa(int(c.Port)))
		if server && matches(l.Database, cmp.Or(c.Database, c.User)) && matches(l.User, c.User) {
			return l.Password
		}
	}
	return ""
}
