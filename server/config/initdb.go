package config

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
)

// initdbOptions are the options of initdb that a configuration may have. Those that end with = need a
// value. The others would change what the companion relies on: directories, the superuser, logins and
// durability. A list of those could not be complete, since initdb accepts abbreviations.
var initdbOptions = []string{
	"--encoding=", "--locale=", "--lc-collate=", "--lc-ctype=", "--lc-messages=", "--lc-monetary=", "--lc-numeric=", "--lc-time=",
	"--locale-provider=", "--icu-locale=", "--icu-rules=", "--builtin-locale=", "--text-search-config=", "--wal-segsize=",
	"--data-checksums", "--no-data-checksums",
}

// checkInitdb checks the names of the options for initdb. initdb itself checks their values.
func (c *Config) checkInitdb() error {
	for option := range strings.FieldsSeq(c.InitdbOptions) {
		name := option[:cmp.Or(strings.Index(option, "=")+1, len(option))] // with its equals sign
		if !slices.Contains(initdbOptions, name) || (name == option && strings.HasSuffix(name, "=")) {
			return fmt.Errorf("initdb_options: %q is not permitted; separate options by spaces, and write them as in --locale=en_US.UTF-8; permitted are %s",
				option, strings.Join(initdbOptions, " "))
		}
	}
	return nil
}
