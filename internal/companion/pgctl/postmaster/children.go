package postmaster

import (
	"fmt"
	"os"
	"regexp"
	"strconv"
	"strings"
)

// A Child is a process of a running server, as the kernel shows it. A server that accepts no session
// shows its work only in this way.
type Child struct {
	Stat

	Title    string // without the name of the program and of the cluster, such as "startup recovering 000000010000000000000003"
	Bytes    uint64 // read and written so far, without sockets
	Switches uint64 // how often it has left a processor so far
}

// Children returns the children of the postmaster that have a title. It needs the /proc of Linux, and returns
// none on other systems.
func (p *Process) Children() []Child {
	tree, _ := Tree(p.pid) // none after an error
	var children []Child
	for _, q := range tree {
		if q.Parent != p.pid {
			continue
		}
		if title, ok := parseTitle(procFile(q.PID, "cmdline")); ok {
			children = append(children, Child{
				Stat: q, Title: title,
				Bytes:    sumOf(procFile(q.PID, "io"), "rchar", "wchar"),
				Switches: switchesOf(q.PID),
			})
		}
	}
	return children
}

// Switches is like [Child].Switches, for the postmaster.
func (p *Process) Switches() uint64 { return switchesOf(p.pid) }

func switchesOf(pid int) uint64 {
	return sumOf(procFile(pid, "status"), "voluntary_ctxt_switches", "nonvoluntary_ctxt_switches")
}

func procFile(pid int, name string) string {
	text, _ := os.ReadFile(fmt.Sprintf("/proc/%d/%s", pid, name)) // empty if the process has ended
	return string(text)
}

// parseTitle parses "postgres: TITLE" and "postgres: CLUSTER_NAME: TITLE" (init_ps_display in ps_status.c).
func parseTitle(cmdline string) (title string, ok bool) {
	if !strings.HasPrefix(cmdline, "postgres: ") {
		return "", false
	}
	title, _, _ = strings.Cut(cmdline, "\x00")
	return strings.TrimSpace(title[strings.LastIndex(title, ": ")+1:]), true
}

// sumOf adds the values of the lines "NAME: VALUE" with the given names.
func sumOf(text string, names ...string) (sum uint64) {
	for line := range strings.Lines(text) {
		for _, name := range names {
			if value, ok := strings.CutPrefix(line, name+":"); ok {
				n, _ := strconv.ParseUint(strings.TrimSpace(value), 10, 64) // 0 after an error
				sum += n
			}
		}
	}
	return sum
}

var (
	// clientAddress is part of the title of a backend or walsender (BackendInitialize in backend_startup.c).
	clientAddress = regexp.MustCompile(` (\[local\]|\S+\(\d+\))( |$)`)
	// awaitedPosition ends the title during SyncRepWaitForLSN (syncrep.c), unless update_process_title is off.
	awaitedPosition = regexp.MustCompile(` waiting for [0-9A-F]+/[0-9A-F]+$`)
)

// HasClient reports whether the process is a backend or a walsender.
func (c Child) HasClient() bool { return clientAddress.MatchString(c.Title) }

// Is reports whether the process is the auxiliary process of that kind, such as "startup" or "checkpointer".
func (c Child) Is(kind string) bool {
	first, _, _ := strings.Cut(c.Title, " ")
	return first == kind && !c.HasClient()
}

// AwaitsStandby reports whether the process sleeps until a synchronous standby confirms its commit.
func (c Child) AwaitsStandby() bool { return c.state == 'S' && awaitedPosition.MatchString(c.Title) }

// AwaitsDisk reports whether the process is in an uninterruptible system call, such as fsync.
func (c Child) AwaitsDisk() bool { return c.state == 'D' }
