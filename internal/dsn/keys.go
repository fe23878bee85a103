package dsn

import (
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"
)

// fieldKeys are the keys for the server, the database, the user and the password.
var fieldKeys = []string{"host", "port", "user", "password", "dbname", "database"}

// IsField reports whether key sets the server, the database, the user or the password.
func IsField(key string) bool { return slices.Contains(fieldKeys, key) }

// Descriptions of allowed values. The maps below use them for keys with too many values for a list.
const (
	anyText      = ""
	wholeNumber  = "a whole number"
	WholeSeconds = "a whole number of seconds, such as 5" // for connect_timeout
)

// SSLModes are the values of sslmode, in the form that [OneOf] takes.
const SSLModes = "disable | allow | prefer | require | verify-ca | verify-full"

// pgxKeys are the parameters of libpq and pgx that pgx implements, with their values.
var pgxKeys = map[string]string{
	"channel_binding":            "disable | prefer | require",
	"connect_timeout":            WholeSeconds,
	"default_query_exec_mode":    "cache_statement | cache_describe | describe_exec | exec | simple_protocol",
	"description_cache_capacity": wholeNumber,
	"krbspn":                     anyText,
	"krbsrvname":                 anyText,
	"max_protocol_version":       "3.0 | 3.2 | latest",
	"min_protocol_version":       "3.0 | 3.2 | latest",
	"options":                    anyText,
	"passfile":                   anyText,
	"require_auth":               anyText,
	"service":                    anyText,
	"servicefile":                anyText,
	"sslcert":                    anyText,
	"sslcertmode":                "disable | allow | require",
	"sslkey":                     anyText,
	"sslmode":                    SSLModes,
	"sslnegotiation":             "postgres | direct",
	"sslpassword":                anyText,
	"sslrootcert":                anyText,
	"sslsni":                     "0 | 1",
	"statement_cache_capacity":   wholeNumber,
}

// ignoredKeys are parameters of libpq that are accepted and ignored. The values listed here do not
// change which server is reached or how the connection is protected. pgx does not implement these
// parameters. It would send them to the server, and the server would refuse them. So the driver
// removes them first.
//
// There is one exception: if application_name is not set, the driver sends the value of
// fallback_application_name in its place.
//
// PostgreSQL's documentation describes the parameters under "Parameter Key Words". pgx never
// encrypts with GSSAPI, which is what gssencmode=disable asks for. Go sends TCP keepalives by
// default.
var ignoredKeys = map[string]string{
	"fallback_application_name": anyText,
	"gssencmode":                "disable | prefer",
	"gsslib":                    anyText,
	"keepalives":                anyText,
	"keepalives_count":          anyText,
	"keepalives_idle":           anyText,
	"keepalives_interval":       anyText,
	"sslcompression":            anyText,
}

// unsupportedKeys are parameters of libpq that are refused: pgx does not implement them, and
// ignoring them would not be safe.
var unsupportedKeys = strings.Fields(`
	gssdelegation oauth_client_id oauth_client_secret oauth_issuer oauth_scope
	replication requirepeer scram_client_key scram_server_key
	ssl_max_protocol_version ssl_min_protocol_version sslcrl sslcrldir
	sslkeylogfile`)

// otherDriversKeys are parameters of other drivers and of older versions of
// libpq. The value says what to do instead.
var otherDriversKeys = map[string]string{
	"binary_parameters": "leave it out, or use the driver helios-pq",
	"connection_limit":  "use pool_max_conns",
	"currentSchema":     "use search_path",
	"hostaddr":          "use host, which may be an IP address",
	"requiressl":        "use sslmode=require",
	"schema":            "use search_path",
	"ssl":               "use sslmode=require",
}

// serverParams is the set of serverParamNames in lower case. PostgreSQL ignores the case
// of these names.
var serverParams = sync.OnceValue(func() map[string]bool {
	all := map[string]bool{}
	for name := range strings.FieldsSeq(serverParamNames) {
		all[strings.ToLower(name)] = true
	}
	return all
})

// ForClient reports whether key is a parameter that pgx must not get. Such a parameter is meant for
// the client, but pgx does not know it and would send it to the server.
func ForClient(key string) bool {
	_, ignored := ignoredKeys[key]
	return ignored || slices.Contains(unsupportedKeys, key) || otherDriversKeys[key] != ""
}

// Secret reports whether the value of key must not be shown.
func Secret(key string) bool {
	key = strings.ToLower(key)
	return (strings.Contains(key, "password") || strings.Contains(key, "secret")) && !serverParams()[key]
}

// isCustom reports whether key can be a parameter of an extension or application.
// PostgreSQL requires identifiers joined by dots.
func isCustom(key string) bool {
	parts := strings.Split(key, ".")
	return len(parts) > 1 && !slices.ContainsFunc(parts, func(part string) bool {
		return part == "" || strings.Trim(strings.ToLower(part), "abcdefghijklmnopqrstuvwxyz0123456789_$") != "" ||
			strings.IndexByte("0123456789$", part[0]) >= 0
	})
}

// A Parser reads connection strings. It is safe for concurrent use.
type Parser struct {
	allowed []string        // all keys that a connection string may have, the caller's own first
	known   map[string]bool // allowed, unsupportedKeys and otherDriversKeys
}

// NewParser returns a Parser that accepts the keys of libpq, pgx and PostgreSQL, and the
// caller's own keys.
func NewParser(own []string) *Parser {
	allowed := slices.Concat(own, fieldKeys, []string{"load_balance_hosts"},
		slices.Sorted(maps.Keys(pgxKeys)), slices.Sorted(maps.Keys(ignoredKeys)), slices.Sorted(maps.Keys(serverParams())))
	known := map[string]bool{}
	for _, key := range slices.Concat(allowed, unsupportedKeys, slices.Collect(maps.Keys(otherDriversKeys))) {
		known[key] = true
	}
	return &Parser{allowed, known}
}

// isKey reports whether the parser knows key. Some known keys are refused, with an error that says
// what to do instead.
func (p *Parser) isKey(key string) bool { return p.known[key] || serverParams()[strings.ToLower(key)] }

// Check checks a parameter that is meant for pgx or the server. It refuses an unknown key, and a
// value that pgx would refuse. The server checks the values of its own parameters. The caller
// checks its own keys and those of [IsField].
func (p *Parser) Check(key, value string) error {
	values, known := pgxKeys[key]
	if !known {
		values, known = ignoredKeys[key]
	}
	switch {
	case known && (values == wholeNumber || values == WholeSeconds):
		if n, err := strconv.ParseUint(value, 10, 31); err != nil || n > 1<<30 {
			return keyError(key, "%q is not %s", value, values)
		}
		return nil
	case known && values == anyText:
		return nil
	case known:
		return OneOf(key, value, values)
	case serverParams()[strings.ToLower(key)] || isCustom(key):
		return nil
	}
	return p.refuse(key, value)
}

// refuse returns the error for a key that is not allowed, with what to do instead.
func (p *Parser) refuse(key, value string) error {
	switch {
	case slices.Contains(unsupportedKeys, key):
		return keyError(key, "pgx does not implement this parameter of libpq; leave it out")
	case otherDriversKeys[key] != "":
		return keyError(key, "unknown key; %s", otherDriversKeys[key])
	case IsURL(value): // DATABASE_URL=postgres://…
		return keyError(key, "unknown key; pass the URL alone, without %s= in front", key)
	}
	return keyError(key, "unknown key%s", p.didYouMean(key))
}

// OneOf returns an error if value is not an allowed value of key. The parameter values lists the
// allowed ones, separated by " | ".
func OneOf(key, value, values string) error {
	if slices.Contains(strings.Split(values, " | "), value) {
		return nil
	}
	return keyError(key, "%q is not one of %s", value, values)
}
