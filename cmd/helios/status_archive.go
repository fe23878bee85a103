package main

import (
	"fmt"
	"strings"

	"github.com/heliosdb/helios/topology"
	"github.com/heliosdb/helios/wal"
)

// archiveLines describes the WAL archive. There are no lines if the cluster does not archive.
func archiveLines(b *topology.Bulletin) []string {
	if b == nil {
		return nil
	}
	var lines []string
	primary, _ := reported(b, b.Primary)
	if a := primary.Archive; a.Enabled() && a.Complete.Timeline != 0 {
		lines = append(lines, "archive: "+archiveSummary(a))
	}
	for _, n := range b.Nodes {
		if n.Archive == nil {
			continue
		}
		if n.Archive.Problem != "" && n.State == "up" {
			lines = append(lines, fmt.Sprintf("warning: archive: %s: %s", n.Name, n.Archive.Problem))
		}
		if len(n.Archive.Unverified) > 0 {
			lines = append(lines, fmt.Sprintf("warning: archive: %s: not verified: %s; see helios doctor", n.Name, strings.Join(n.Archive.Unverified, ", ")))
		}
	}
	return lines
}

// archiveSummary says how far the primary has archived.
func archiveSummary(a *wal.Archive) string {
	text := "complete up to " + a.Complete.String()
	if len(a.Missing) > 0 {
		text = fmt.Sprintf("INCOMPLETE, it lacks %s; later WAL is there up to %s", strings.Join(a.Missing, ", "), a.Complete)
	}
	switch a.Waiting {
	case 0:
		return text
	case 1:
		return text + ", 1 file waits"
	}
	return fmt.Sprintf("%s, %d files wait", text, a.Waiting)
}
