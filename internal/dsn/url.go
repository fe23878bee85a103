package dsn

import (
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"unicode"
)

// schemes are the schemes that a URL may have. They all mean the same.
var schemes = []string{"helios", "postgres-helios", "postgresql", "postgres"}

// cutScheme removes the scheme from the start of a URL; ok is false if text is not a URL.
func cutScheme(text string) (scheme, rest string, ok bool) {
	scheme, rest, ok = strings.Cut(text, "://")
	return scheme, rest, ok && !strings.ContainsAny(scheme, spaces+"='")
}

// IsURL reports whether s is a connection string in the form of a URL.
func IsURL(s string) bool {
	scheme, _, ok := cutScheme(s)
	return ok && slices.Contains(schemes, scheme)
}

// parseURL reads the part of a URL after the scheme, by the rules of
// conninfo_uri_parse_options in libpq's fe-connect.c: there may be several hosts, a
// socket is a percent-encoded directory, and a plus sign does not mean a space. Errors
// quote neither user, password nor values.
func (p *Parser) parseURL(s string) (Pairs, error) {
	all := Pairs{}
	rest, err := parseUser(s, all)
	if err != nil {
		return nil, err
	}
	authority, rest := cutBefore(rest, "/?")
	if err := parseHosts(authority, all); err != nil {
		return nil, err
	}
	database, query := cutBefore(strings.TrimPrefix(rest, "/"), "?")
	if database, err = unescape(database); err != nil {
		return nil, keyError("database", "%v", err)
	}
	if database != "" {
		all.put("database", database)
	}
	return all, p.parseQuery(strings.TrimPrefix(query, "?"), all)
}

// cutBefore splits s before the first character that is in chars; rest is "" if there is none.
func cutBefore(s, chars string) (head, rest string) {
	i := strings.IndexAny(s, chars)
	if i < 0 {
		return s, ""
	}
	return s[:i], s[i:]
}

// parseUser reads user:password@ at the start of s, and returns the rest of s.
func parseUser(s string, all Pairs) (rest string, err error) {
	userInfo, rest := cutBefore(s, "@/")
	if !strings.HasPrefix(rest, "@") {
		return s, nil
	}
	user, password, _ := strings.Cut(userInfo, ":")
	for _, part := range []Pair{{"user", user}, {"password", password}} {
		value, err := unescape(part.Value)
		if err != nil {
			return "", keyError(part.Key, "%v", err)
		}
		if value != "" {
			all.put(part.Key, value)
		}
	}
	return rest[1:], nil
}

// parseHosts reads host:port,[::1]:port,… into two lists.
func parseHosts(authority string, all Pairs) error {
	if authority == "" {
		return nil
	}
	if strings.Contains(authority, "@") {
		return ErrMisplacedAt
	}
	var hosts, ports []string
	for node := range strings.SplitSeq(authority, ",") {
		host, port, err := parseHost(node)
		if err != nil {
			return err
		}
		hosts, ports = append(hosts, host), append(ports, port)
	}
	if list := strings.Join(hosts, ","); list != "" {
		all.put("host", list)
	}
	if list := strings.Join(ports, ","); list != "" {
		all.put("port", list)
	}
	return nil
}

// parseHost reads host, host:port or [address]:port.
func parseHost(node string) (host, port string, err error) {
	host, port, _ = strings.Cut(node, ":")
	inner, ok := strings.CutPrefix(node, "[")
	if !ok && strings.Contains(port, ":") {
		return "", "", keyError("host", "an IPv6 address is written [::1] or [::1]:5432")
	}
	if ok {
		inner, after, closed := strings.Cut(inner, "]")
		if !closed || inner == "" || (after != "" && after[0] != ':') {
			return "", "", keyError("host", "an IPv6 address is written [::1] or [::1]:5432")
		}
		host, port = inner, strings.TrimPrefix(after, ":")
	}
	if host, err = unescape(host); err != nil {
		return "", "", keyError("host", "%v", err)
	}
	if port, err = unescape(port); err != nil {
		return "", "", keyError("port", "%v", err)
	}
	return host, port, nil
}

// parseQuery reads key=value&key=value.
func (p *Parser) parseQuery(query string, all Pairs) error {
	after := "?"
	for query != "" {
		var param string
		param, query, _ = strings.Cut(query, "&")
		rawKey, rawValue, ok := strings.Cut(param, "=")
		key, err := unescape(rawKey)
		if ok && err == nil && Secret(after) && !p.isKey(key) && !isCustom(key) {
			return keyError(after, "an unknown key follows the value; write & in a value as %%26%s", p.didYouMean(key))
		}
		if !ok || err != nil || key == "" {
			return fmt.Errorf("expected key=value after %q; write & in a value as %%26 and %% as %%25", after)
		}
		if strings.Contains(rawValue, "=") {
			return keyError(key, "write = in the value as %%3D")
		}
		value, err := unescape(rawValue)
		if err != nil {
			return keyError(key, "%v", err)
		}
		if key == "ssl" && value == "true" { // JDBC's spelling, which libpq accepts in URLs
			key, value = "sslmode", "require"
		}
		all.put(key, value)
		after = key
	}
	return nil
}

// unescape replaces each %XX by the byte it stands for. Like libpq, it drops spaces
// around s and refuses spaces within s.
func unescape(s string) (string, error) {
	s = strings.Trim(s, " ")
	if strings.Contains(s, " ") {
		return "", errors.New("write a space as %20")
	}
	if strings.ContainsFunc(s, unicode.IsControl) {
		return "", errors.New("remove the line break or control character; if it belongs there, write it as %0A for instance")
	}
	value, err := url.PathUnescape(s)
	if err != nil { // do not return err: its text contains s
		return "", errors.New("two hexadecimal digits must follow %; write % itself as %25")
	}
	return value, nil
}

// escape writes all bytes of s as %XX, except letters, digits, and -._~.
func escape(s string) string { return strings.ReplaceAll(url.QueryEscape(s), "+", "%20") }

// readable restores the characters that need no escape in the value of a parameter.
var readable = strings.NewReplacer("%2C", ",", "%3A", ":", "%2F", "/")

// A URL holds the parts of a connection string. [Parser.Parse] can read the text that
// [URL.String] returns.
type URL struct {
	User, Password string
	Hosts          []Host
	Database       string
	Params         []Pair
}

// A Host is the address of one server in a URL.
type Host struct {
	Name   string // a host name, an IP address without brackets, or the directory of a socket
	Port   uint16
	Socket bool // whether Name is the directory of a Unix socket
}

// String returns the URL. It contains the password.
func (u URL) String() string {
	var b strings.Builder
	b.WriteString("helios://")
	if u.User != "" || u.Password != "" {
		b.WriteString(escape(u.User))
		if u.Password != "" {
			b.WriteString(":" + escape(u.Password))
		}
		b.WriteByte('@')
	}
	for i, h := range u.Hosts {
		if i > 0 {
			b.WriteByte(',')
		}
		b.WriteString(h.String())
	}
	b.WriteString("/" + escape(u.Database))
	for i, param := range u.Params {
		b.WriteByte("?&"[min(i, 1)])
		b.WriteString(escape(param.Key) + "=" + readable.Replace(escape(param.Value)))
	}
	return b.String()
}

// String returns the host and its port as a URL spells them.
func (h Host) String() string {
	name := escape(h.Name)
	if strings.Contains(h.Name, ":") && !h.Socket {
		name = "[" + strings.ReplaceAll(name, "%3A", ":") + "]"
	}
	return name + ":" + strconv.Itoa(int(h.Port))
}
