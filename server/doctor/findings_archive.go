package doctor

import (
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/heliosdb/helios/topology"
)

// archiveState finds the problems of the WAL archive that the companions report.
func archiveState(p *picture) []Finding {
	if p.Overview == nil || p.Overview.Bulletin == nil {
		return nil
	}
	nodes := p.Overview.Bulletin.Nodes
	archives := slices.ContainsFunc(nodes, func(n topology.Reported) bool { return n.Archive.Enabled() })
	var found []Finding
	for _, n := range nodes {
		primary := n.Name == p.Overview.Bulletin.Primary
		switch a := n.Archive; {
		case a == nil:
			continue
		case !a.Enabled() && archives && (primary || p.isCandidate(n.Name)):
			found = append(found, Finding{
				Code: "archive_mode", Severity: Problem, Node: n.Name,
				What: "archive_mode is off, but other nodes have it on",
				Why:  "while this node is the primary, no WAL is archived, and backups cannot be restored to a later point",
				Fix:  "give all nodes the same archive_mode and archive_command; after a change of archive_mode, run helios restart --pending",
			})
		case a.Problem != "" && n.State == "up" && !p.knowsUnarchived(n.Name):
			found = append(found, p.archiveProblem(n, primary))
		}
		found = append(found, archiveNotes(n, primary)...)
	}
	return found
}

// isCandidate reports whether the member may become the primary after its maintenance, if any.
func (p *picture) isCandidate(node string) bool {
	for _, m := range p.Overview.Members {
		if m.Name == node {
			return !m.NoCandidate
		}
	}
	return false
}

// knowsUnarchived reports whether archives() has a finding for the node.
func (p *picture) knowsUnarchived(node string) bool {
	return slices.ContainsFunc(p.Servers, func(s serverAnswer) bool { return s.Node == node && s.Unarchived != "" })
}

// archiveProblem describes a primary that does not archive, or a replica that does not keep the WAL.
func (p *picture) archiveProblem(n topology.Reported, primary bool) Finding {
	if !primary {
		return Finding{
			Code: "archive", Severity: Problem, Node: n.Name, What: n.Archive.Problem,
			Why: "if the primary fails now, the archive may get a gap",
			Fix: "repair the archiving on the primary; or give pg_wal of " + n.Name + " more space",
		}
	}
	return Finding{
		Code: "archive", Severity: Problem, Node: n.Name, What: n.Archive.Problem,
		Why: fmt.Sprintf("backups cannot be restored to a point after %s, and the nodes keep all later WAL until the primary's disk is full", n.Archive.Complete),
		Fix: fmt.Sprintf("correct archive_command or its target; PostgreSQL's log on %s has the error; if a file is on no node that answers, start the other nodes", n.Name) + p.afterUpgrade(),
	}
}

// afterUpgrade returns what to add to the remedy of a failing archive if the cluster has changed its major
// version. A rollback from the new version is such a change too.
func (p *picture) afterUpgrade() string {
	if p.Overview == nil || p.Overview.Upgrade.Retired() == 0 {
		return ""
	}
	return "; after a change of the major version, pgBackRest needs: pgbackrest --stanza=NAME stanza-upgrade"
}

// archiveNotes describes the files that are missing in the archive, or may be.
func archiveNotes(n topology.Reported, primary bool) []Finding {
	var found []Finding
	a := n.Archive
	if primary && len(a.Missing) > 0 { // replicas have a copy of the list
		found = append(found, Finding{
			Code: "archive_gap", Severity: Problem, Node: n.Name,
			What: "the WAL archive lacks " + strings.Join(a.Missing, ", ") + ", or has other content there",
			Why:  "a restore from an older base backup stops at the gap, and may open without later commits and without an error",
			Fix: fmt.Sprintf("make a new base backup, or put the files into the archive if %s has copies; then on %s: rm %s",
				a.Dir, n.Name, path.Join(a.Dir, "missing")),
		})
	}
	if a.SavedProblem != "" {
		found = append(found, Finding{
			Code: "archive_saved", Severity: Problem, Node: n.Name,
			What: "only it has the WAL files " + strings.Join(a.Saved, ", ") + ", and " + a.SavedProblem,
			Why:  "a restore from an older base backup stops before these files",
			Fix:  fmt.Sprintf("on %s: repair the archiving; or put the files in %s into the archive, and remove them", n.Name, a.SavedDir),
		})
	}
	if len(a.Unverified) > 0 {
		found = append(found, Finding{
			Code: "archive_unverified", Severity: Note, Node: n.Name,
			What: "the archive refuses " + strings.Join(a.Unverified, ", ") + " and accepts other files",
			Why:  "the old primary has probably archived them just before it failed, but it may have written only a part",
			Fix: fmt.Sprintf("compare the archive with the copies in %s on %s, replace files that differ, and remove the copies; with restore_command set, the companion compares them",
				a.Dir, n.Name),
		})
	}
	return found
}
