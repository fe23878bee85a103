package dsn

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
)

// A Pair is one parameter of a connection string.
type Pair struct{ Key, Value string }

// Pairs are the parameters of a connection string by key. The key dbname is stored as
// database. The values of host and port are lists, separated by commas.
type Pairs map[string]string

// put sets key. As in libpq, the last of several values wins.
func (p Pairs) put(key, value string) {
	if key == "dbname" {
		key = "database"
	}
	p[key] = value
}

// A KeyError names the key that is wrong in a connection string.
type KeyError struct {
	Key string
	Err error
}

// Error returns the key and what is wrong with it.
func (e *KeyError) Error() string { return e.Key + ": " + e.Err.Error() }

// Unwrap returns what is wrong with the key.
func (e *KeyError) Unwrap() error { return e.Err }

// keyError returns a KeyError with a formatted text.
func keyError(key, format string, args ...any) error {
	return &KeyError{key, fmt.Errorf(format, args...)}
}

// ErrMisplacedAt is returned instead of any other error for a URL if [MisplacedAt] returns true.
var ErrMisplacedAt = errors.New("an @ after the hosts may be part of a password, so the error is not shown: write @ as %40, and in a user or password also / as %2F and : as %3A")

// MisplacedAt reports whether text is a URL with an @ among or after its hosts. Part of the
// password may then have been read as a host, port or database. An error that quotes one of them
// would show that part: return [ErrMisplacedAt] instead.
func MisplacedAt(text string) bool {
	_, rest, isURL := cutScheme(unwrap(text))
	if !isURL {
		return false
	}
	_, rest = cutBefore(rest, "@/")
	return strings.Contains(strings.TrimPrefix(rest, "@"), "@")
}

// Parse reads a connection string, which is a URL or a list of keywords with values. It ignores
// white space and quotes around text. It checks hosts and ports. [Parser.Check] checks other values.
//
// If text names neither a host nor a service, the hosts are those of the environment
// variable PGHOST. Errors quote keys, but no values.
func (p *Parser) Parse(text string) (Pairs, error) {
	text = unwrap(text)
	if err := p.checkPasted(text); err != nil {
		return nil, err
	}
	all, err := p.parseForm(text)
	if err != nil {
		return nil, err
	}
	all.addPGHOST()
	if err := cmp.Or(all.trimHosts(), all.trimPorts()); err != nil {
		if MisplacedAt(text) {
			return nil, ErrMisplacedAt
		}
		return nil, err
	}
	return all, nil
}

// spaces are the characters that separate parameters.
const spaces = " \t\n\r\v\f"

// outerSpaces are the characters that may surround a connection string that was copied
// from a file or a web page: white space, including no-break and zero-width space, and
// a byte order mark.
const outerSpaces = spaces + "\u00a0\u200b\ufeff"

// unwrap removes white space and pairs of quotes around text. Some readers of .env
// files keep the quotes.
func unwrap(text string) string {
	text = strings.TrimLeft(text, outerSpaces)
	bare := strings.TrimRight(text, outerSpaces)
	if n := len(bare); n > 1 && isQuote(bare[0]) && bare[0] == bare[n-1] {
		return unwrap(bare[1 : n-1])
	}
	if _, _, isURL := cutScheme(text); isURL {
		return bare
	}
	return text // the last value may end with an escaped space
}

// isQuote reports whether b is a single or a double quote.
func isQuote(b byte) bool { return b == '\'' || b == '"' }

// parseForm reads text as a URL or as keywords.
func (p *Parser) parseForm(text string) (Pairs, error) {
	if text != "" && isQuote(text[0]) {
		return nil, errors.New("the connection string begins with a quote and does not end with it")
	}
	scheme, rest, isURL := cutScheme(text)
	if !isURL {
		return p.parseKeywords(text)
	}
	if !slices.Contains(schemes, scheme) {
		return nil, fmt.Errorf("a URL starts with one of %s://", strings.Join(schemes, "://, "))
	}
	all, err := p.parseURL(rest)
	if err != nil && MisplacedAt(text) {
		return nil, ErrMisplacedAt
	}
	return all, err
}

// addPGHOST sets the hosts from the environment if neither the connection string nor a
// service names them. pgx would do the same later, but without the check in trimHosts.
func (p Pairs) addPGHOST() {
	hosts := os.Getenv("PGHOST")
	if _, given := p["host"]; !given && hosts != "" && p["service"] == "" && os.Getenv("PGSERVICE") == "" {
		p["host"] = hosts
	}
}

// trimHosts removes spaces between the hosts. It refuses a list with an empty host, which usually
// comes from a variable that is not set. For an empty host, libpq and pgx would connect to the Unix
// socket of this machine, and the local server would become a node of the cluster.
func (p Pairs) trimHosts() error {
	if p["host"] == "" {
		return nil
	}
	hosts := strings.Split(p["host"], ",")
	for i, host := range hosts {
		if bare := strings.Trim(host, spaces); !strings.HasPrefix(bare, "/") {
			hosts[i] = bare
		}
		if hosts[i] == "" {
			return keyError("host", "number %d in the list is empty; is a variable not set? A socket of this machine is named by its directory", i+1)
		}
	}
	p["host"] = strings.Join(hosts, ",")
	return nil
}

// trimPorts removes spaces between the ports and refuses values that are not a port. The
// error does not quote them: they may be part of a password that contains a colon.
func (p Pairs) trimPorts() error {
	if p["port"] == "" {
		return nil
	}
	ports := strings.Split(p["port"], ",")
	for i, port := range ports {
		port = strings.Trim(port, spaces)
		if n, err := strconv.ParseUint(port, 10, 16); port != "" && (err != nil || n == 0) {
			return keyError("port", "number %d in the list is not a port from 1 to 65535", i+1)
		}
		ports[i] = port
	}
	p["port"] = strings.Join(ports, ",")
	return nil
}
