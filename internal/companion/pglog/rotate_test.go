package pglog

import (
	"os"
	"strings"
	"testing"

	"github.com/heliosdb/helios/internal/testkit/must"
)

func TestACauseIsFoundAfterARotation(t *testing.T) {
	const limit = 2 * tailSize
	failure := []string{`FATAL:  directory "/mnt/ts" does not exist`, "LOG:  startup process (PID 7) exited with exit code 1", shutDown}
	for before := range len(failure) + 1 {
		dir := t.TempDir()
		o := Output{Path: dir + "/n1.log", Previous: dir + "/previous.log"}
		server, err := os.OpenFile(o.Path, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
		must.OK(t, err)
		say := func(messages []string) {
			for _, m := range messages {
				_, err := server.WriteString(logOf(m))
				must.OK(t, err)
			}
		}
		say(strings.Split(strings.Repeat(ready+"\n", 2000)+ready, "\n"))
		say(failure[:before])
		must.OK(t, o.Rotate(limit))
		say(failure[before:])
		must.OK(t, server.Close())
		if got := EndOf(dir, o).Cause; got != `directory "/mnt/ts" does not exist` {
			t.Errorf("the cause with %d lines before the rotation = %q", before, got)
		}
		if previous := must.ReadFile(t, o.Previous); o.Exceeds(1000) || len(previous) != limit {
			t.Errorf("the log is not emptied, or the previous one has %d bytes instead of %d", len(previous), limit)
		}
	}
}

func TestALogIsEmptiedEvenIfItCannotBeCopied(t *testing.T) {
	dir := t.TempDir()
	o := Output{Path: dir + "/n1.log", Previous: dir + "/missing/previous.log"}
	write(t, o.Path, logOf(ready))
	if err := o.Rotate(10); err == nil || o.Exceeds(0) {
		t.Errorf("Rotate = %v, and the log has content: %t; want an error and an empty log", err, o.Exceeds(0))
	}
}

func TestTheTargetOfALinkIsNotRotated(t *testing.T) {
	dir := t.TempDir()
	write(t, dir+"/target", logOf(ready))
	must.OK(t, os.Symlink(dir+"/target", dir+"/n1.log"))
	if (Output{Path: dir + "/n1.log"}).Exceeds(1) {
		t.Error("Exceeds = true for a link")
	}
}
