package restorecmd

import (
	_ "embed"
	"strings"
)

// Setting is the name of the parameter.
const Setting = "restore_command"

// Files in the data directory. PostgreSQL leaves names with this prefix out of base backups.
const (
	// ScriptFile has the text of [Script].
	ScriptFile = "pgsql_tmp.restore.sh"
	// NeededFile exists while only the archive has the standby's next WAL. Calls then get more time.
	NeededFile = "pgsql_tmp.restore.needed"
	// LateFile has the time at which a call was last given up. No call is made for a while after it.
	LateFile = "pgsql_tmp.restore.late"
	// CopyPattern matches the files that calls write.
	CopyPattern = "pg_wal/pgsql_tmp.restore.*"
)

// prefix is stored in postgresql.auto.conf, so it must not change.
const prefix = "[ -f " + ScriptFile + " ] && [ ! -f recovery.signal ] && exec sh " + ScriptFile + " %f %p %r; "

// Wrap returns the value of the parameter that runs the script in place of command. It returns ""
// for "", and does not change a value that is already wrapped.
func Wrap(command string) string {
	if command = Unwrap(command); command == "" {
		return ""
	}
	return prefix + command
}

// Unwrap returns the operator's command in a value of the parameter.
func Unwrap(value string) string { return strings.TrimPrefix(value, prefix) }

//go:embed restore.sh
var script string

// Script returns the content of [ScriptFile] for the operator's command.
func Script(command string) string {
	// The command becomes one word in single quotes. As in PostgreSQL, its placeholders are replaced
	// before a shell parses it.
	word := strings.NewReplacer("'", `'\''`, "%f", `'"$1"'`, "%p", `'"$copy"'`, "%r", `'"$3"'`, "%%", "%").Replace(command)
	return strings.Replace(script, "@COMMAND@", "'"+word+"'", 1)
}
