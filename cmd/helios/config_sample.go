package main

import (
	"fmt"
	"io"
	"strings"

	"github.com/heliosdb/helios/server/config"
)

// sampleHead begins the sample of helios.conf.
const sampleHead = `# Configuration of helios server, in the syntax of postgresql.conf.
# The manual begins with docs/cluster/setup.md; packages have it in /usr/share/doc/helios.
#
# A node of a cluster on three machines needs these lines, with its own names:
#
#   name = n1
#   pgdata = /var/lib/postgresql/n1
#   listen = '0.0.0.0:7101'
#   advertise = 'db1:7101'
#   postgres = 'db1:5432'
#   tls = /etc/helios/tls
#   peers = 'db1:7101,db2:7101,db3:7101'
#
# Check the file with: helios config --config /etc/helios/helios.conf
# All settings follow, with their defaults.
`

// writeSample writes a configuration file in which each setting is a comment.
func writeSample(w io.Writer) error {
	var b strings.Builder
	b.WriteString(sampleHead)
	for _, part := range []struct {
		scope config.Scope
		title string
	}{
		{config.ScopeNode, "Settings of this node. They take effect at the next start of the companion."},
		{config.ScopeCluster, "Settings of a new cluster. For one that exists, use helios settings set."},
	} {
		fmt.Fprintf(&b, "\n# ---- %s\n", part.title)
		for _, k := range config.Keys() {
			if k.Scope != part.scope {
				continue
			}
			help := k.Help
			if k.Values != "" {
				help += ": " + k.Values
			}
			setting := config.Setting{Name: k.Name, Value: k.Default}
			fmt.Fprintf(&b, "\n%s#%s\n", comment(help), setting.Line())
		}
	}
	_, err := io.WriteString(w, b.String())
	return err
}

// comment returns text as comment lines of at most 80 characters.
func comment(text string) string {
	var done strings.Builder
	line := "#"
	for word := range strings.FieldsSeq(text) {
		if len(line)+1+len(word) > 80 {
			done.WriteString(line + "\n")
			line = "#"
		}
		line += " " + word
	}
	return done.String() + line + "\n"
}
