package restorecmd

import (
	_ "embed"
	"regexp"
	"slices"
	"strings"
)

// Setting is the name of the parameter that the script replaces.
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

// Settings are the parameters with commands that a standby runs on the archive.
var Settings = []string{Setting, "archive_cleanup_command", "recovery_end_command"}

// The commands that clean the archive have no result. So they stand between these two texts, which wait up to two
// seconds for them and then succeed. These are stored too.
const (
	cleanupPrefix = "{ { sh -c '"
	cleanupSuffix = "' >&2 || echo helios: the cleanup of the archive has failed with status $? >&2; echo; } & { sleep 2; echo; } & } | read -r helios; exit 0"
)

// Wrap returns the value that one of [Settings] gets in place of command. It returns ""
// for "", and does not change a value that is already wrapped.
func Wrap(setting, command string) string {
	switch command = Escape(setting, Unwrap(command)); {
	case command == "":
		return ""
	case setting == Setting:
		return prefix + command
	}
	return cleanupPrefix + strings.ReplaceAll(command, "'", `'\''`) + cleanupSuffix
}

// percent matches a percent sign with the character after it, if that makes a placeholder of any of [Settings].
var percent = regexp.MustCompile(`%[%fpr]?`)

// Escape doubles each percent sign in the value of one of [Settings] that begins no placeholder, as in a URL. That does
// not change the command. But from version 16 on, PostgreSQL ends with an error for such a sign before it runs the
// command (replace_percent_placeholders in percentrepl.c). Values of other settings stay as they are.
func Escape(setting, value string) string {
	if !slices.Contains(Settings, setting) {
		return value
	}
	placeholders := []string{"%%", "%r"}
	if setting == Setting {
		placeholders = append(placeholders, "%f", "%p")
	}
	return percent.ReplaceAllStringFunc(value, func(found string) string {
		if slices.Contains(placeholders, found) {
			return found
		}
		return "%" + found
	})
}

// Unwrap returns the operator's command in a value of one of [Settings]. It does not undo [Escape].
func Unwrap(value string) string {
	if rest, begins := strings.CutPrefix(value, cleanupPrefix); begins {
		if quoted, ends := strings.CutSuffix(rest, cleanupSuffix); ends {
			return strings.ReplaceAll(quoted, `'\''`, "'")
		}
	}
	return strings.TrimPrefix(value, prefix)
}

//go:embed restore.sh
var script string

// Script returns the content of [ScriptFile] for the operator's command.
func Script(command string) string {
	// The command becomes one word in single quotes. As in PostgreSQL, its placeholders are replaced
	// before a shell parses it.
	word := strings.NewReplacer("'", `'\''`, "%f", `'"$1"'`, "%p", `'"$copy"'`, "%r", `'"$3"'`, "%%", "%").Replace(command)
	return strings.Replace(script, "@COMMAND@", "'"+word+"'", 1)
}
