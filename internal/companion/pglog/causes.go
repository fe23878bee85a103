package pglog

import (
	"regexp"
	"strings"
)

// The cause of an end is published without credentials. A message of a session may contain values of tables, and
// log_line_prefix can make it look like any other. So only the parts that are listed here leave the node.

// Parts of causes.
const (
	name   = `"[a-z_.]+"`                // of a parameter
	path   = `"[^"\s]*/[^"\s]*"`         // of a file
	reason = `(: [A-Z][a-z]+[ a-z/]*$)?` // of the operating system
)

// causes matches the beginning of PostgreSQL's messages for a failed start or the end of a server.
var causes = regexp.MustCompile(`^(` + strings.Join([]string{
	`received (smart|fast|immediate) shutdown request`,
	`[a-zA-Z ]+ \(PID \d+\) was terminated by signal \d+(: [A-Z][a-z ]+$)?`,
	`could not access (file|private key file) "[\w$./-]+"` + reason,
	`could not (write|read|open|create|close|remove|rename|extend|fsync|fdatasync|flush|access|stat)( to| from)?( log| lock)? (file|directory)( ` + path + `)?` + reason,
	`could not (write|read)( to| from)? (log|WAL) (file|segment) [0-9A-F]{24}[ a-z0-9,]*` + reason,
	`could not (bind|listen on) IPv[46] address "[0-9a-f.:]+"` + reason,
	`could not (create|map|resize) (anonymous )?(shared memory( segment)?|semaphores)` + reason,
	`could not create (any (TCP/IP|Unix-domain) sockets|listen socket)`,
	`could not load (pg_hba.conf|/\S+$|library ` + path + `|(server|root) certificate file|private key file)`,
	`could not (locate a valid|locate required|find redo location referenced by) checkpoint record`,
	`could not restore file "[0-9A-F]{8,24}(\.history)?" from archive(: command not (found|executable))?`,
	`(data directory|directory|lock file|private key file) (` + path + `|"postmaster.pid") (does not exist|already exists|has [a-z ]+$)`,
	`configuration file ` + path + ` contains errors`,
	`(invalid value for parameter|unrecognized configuration parameter) ` + name,
	`invalid (CIDR mask|IP address|IP mask|authentication method|connection type)`,
	`database files are incompatible( with server)?`,
	`(recovery aborted|hot standby is not possible) because of insufficient parameter settings`,
	`recovery ended before configured recovery target was reached`,
	`requested timeline \d+ (is not a child of this server's history|does not contain minimum recovery point)`,
	`WAL (contains references to invalid pages|ends before (end of online backup|consistent recovery point)|was generated with)`,
	`too many KnownAssignedXids`, `out of (shared )?memory`, `incorrect checksum in control file`,
}, "|") + `)`)

// unlisted stands for a message that is not one of causes.
const unlisted = "its log has the cause"

// causeIn returns the part of a message that may be published.
func causeIn(message string) string {
	if cause := causes.FindString(message); cause != "" {
		return shorten(cause)
	}
	return unlisted
}

// causeInOutput is like causeIn for a whole line. The program prints its first complaints without a level.
func causeInOutput(line string) string {
	if m := entry.FindStringSubmatch(line); m != nil {
		return causeIn(m[2])
	}
	if strings.HasPrefix(line, "postgres: ") {
		return shorten(line)
	}
	return unlisted
}

// longest is the largest number of bytes of a message.
const longest = 400

func shorten(text string) string {
	if len(text) <= longest {
		return text
	}
	return strings.ToValidUTF8(text[:longest], "") + "…"
}
