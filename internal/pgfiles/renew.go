package pgfiles

import (
	"bytes"
	"cmp"
	"slices"
	"sync"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/heliosdb/helios/internal/dsn"
)

// Credentials are the password file and the TLS files of a configuration. It is safe for concurrent use.
type Credentials struct {
	conninfo string // names the files, so that later changes of the environment have no effect
	parse    func(string) (*pgx.ConnConfig, error)

	mu     sync.Mutex
	paths  map[string]string // guarded by mu; by parameter
	texts  map[string][]byte // guarded by mu; by parameter: the content that was read last
	latest *pgx.ConnConfig   // guarded by mu; nil while no file has changed
	newTLS bool              // guarded by mu; whether a TLS file has changed
}

// Open is like [Parse] for a list of keywords, and also returns the files that may change.
func Open(conninfo string, parse func(string) (*pgx.ConnConfig, error)) (*pgx.ConnConfig, *Credentials, error) {
	config, f, err := parseFiles(conninfo, parse)
	c := &Credentials{parse: parse, paths: map[string]string{}, texts: map[string][]byte{}}
	if f == nil {
		return config, c, err
	}
	pinned := []dsn.Pair{
		{Key: "user", Value: config.User},
		{Key: "dbname", Value: config.Database},
		{Key: "password"},
		{Key: "sslmode", Value: cmp.Or(f.setting("sslmode"), "prefer")},
	}
	for _, key := range append([]string{"passfile"}, pemKeys...) {
		path := f.setting(key)
		pinned = append(pinned, dsn.Pair{Key: key, Value: path})
		if path != "" && (key != "passfile" || f.setting("password") == "") {
			c.paths[key] = path
			c.texts[key], _ = readSmall(path) // parseFiles has reported an error
		}
	}
	c.conninfo = conninfo + " " + dsn.FormatKeywords(pinned)
	return config, c, nil
}

// KeepPassword is for a configuration whose password is not from the file.
func (c *Credentials) KeepPassword() {
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.paths, "passfile")
}

// Renew gives a copy of the configuration the present content of the files. While a file is missing or invalid, the last
// valid content counts: a program may have removed its temporary files, and a key is replaced after its certificate.
func (c *Credentials) Renew(config *pgconn.Config) {
	c.mu.Lock()
	defer c.mu.Unlock()
	changed := map[string][]byte{}
	for key, path := range c.paths {
		if text, _ := readSmall(path); text != nil && !bytes.Equal(text, c.texts[key]) {
			changed[key] = text
		}
	}
	if len(changed) > 0 {
		c.reload(changed)
	}
	if c.latest == nil {
		return
	}
	latest := c.latest.Config.Copy()
	if c.paths["passfile"] != "" {
		config.Password = cmp.Or(latest.Password, config.Password)
	}
	if c.newTLS {
		config.TLSConfig, config.Fallbacks = latest.TLSConfig, latest.Fallbacks
	}
}

// reload parses the configuration again after the given files have changed.
func (c *Credentials) reload(changed map[string][]byte) {
	latest, err := Parse(c.conninfo, c.parse)
	if err != nil {
		return
	}
	c.latest = latest
	for key, text := range changed {
		c.texts[key], c.newTLS = text, c.newTLS || slices.Contains(pemKeys, key)
	}
}
