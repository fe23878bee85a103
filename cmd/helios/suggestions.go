package main

import (
	"slices"
	"strings"

	"github.com/heliosdb/helios/cmd/helios/internal/cli"
)

// harmless are the commands that a typing error may lead to. They change nothing, or need a subcommand.
var harmless = []string{
	"config", "cert", "cert show", "status", "doctor", "watch", "topology", "history", "lag", "replicas", "replicas list", "upgrade status",
	"settings", "settings show", "parameters", "parameters show", "hba", "hba show", "dsn", "ping", "route", "wal", "wal dump", "wal stats",
	"completion", "version", "help",
}

// foreignWords are commands of pg_ctl, patronictl, repmgr and the like, by the command that is nearest
// in meaning. Each entry has the words, and the hint for them.
var foreignWords = map[string]map[string]string{
	"server": {
		"init initdb create bootstrap setup": "helios server creates a cluster if its pgdata is empty; see helios help server",
		"start run up serve join":            "helios server starts a node, as does systemctl start helios; see helios help server",
		"stop down shutdown":                 "a signal stops helios server: SIGTERM only the companion, SIGUSR2 also PostgreSQL; see helios help server",
		"restore recover":                    "restore the files with your backup program, and start helios server on them; see docs/cluster/restore.md",
		"backup":                             "make backups with pgBackRest or pg_basebackup; see docs/cluster/backup.md",
	},
	"config":          {"get set reset reload edit-config show-config": hintKinds},
	"status":          {"list ls show info nodes members cluster state": "helios status shows the cluster and its nodes"},
	"doctor":          {"check health": "helios doctor checks the cluster"},
	"history":         {"log logs events": "helios history lists the changes of the primary; journalctl -u helios prints a companion's log"},
	"settings show":   {"get list ls": "helios settings show lists the settings"},
	"parameters show": {"get list ls": "helios parameters show lists the parameters"},
	"hba show":        {"get list ls": "helios hba show lists the rules"},
	"cert show":       {"get list ls": "helios cert show describes certificates"},
	"replicas list":   {"get show ls status": "helios replicas list lists the nodes"},
	"upgrade status":  {"get show state": "helios upgrade status shows the state of an upgrade"},
}

// withSuggestions adds what the error for an unknown command may say about each command.
func withSuggestions(all []cli.Command) []cli.Command {
	for i := range all {
		c := &all[i]
		c.Harmless, c.Parts, c.Hints = slices.Contains(harmless, c.Name), withSuggestions(c.Parts), map[string]string{}
		for words, hint := range foreignWords[c.Name] {
			for word := range strings.FieldsSeq(words) {
				c.Hints[word] = hint
			}
		}
	}
	return all
}
