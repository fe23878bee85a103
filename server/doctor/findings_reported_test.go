package doctor

import (
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/internal/testkit/tier"
	"github.com/heliosdb/helios/topology"
	"github.com/heliosdb/helios/wal"
)

func TestWhatCompanionsReportIsFoundOnce(t *testing.T) {
	tier.Quick(t)
	for name, tt := range map[string]struct {
		spoil func(p *picture, n2 *topology.Reported)
		code  string
		what  string
	}{
		"a warning of the leader": {func(p *picture, _ *topology.Reported) {
			p.Overview.Bulletin.Warnings = []string{"waiting for n2: start it"}
		}, "warning", "waiting for n2: start it"},
		"no primary": {func(p *picture, _ *topology.Reported) {
			p.Overview.Bulletin.Primary, p.Overview.Bulletin.Phase = "", "fenced"
		}, "no_primary", "a failover is under way"},
		"a disk that is also checked here": {func(p *picture, n2 *topology.Reported) {
			p.Local.Disks[0].Free = 0
			n2.Problems = []topology.Problem{{Code: "disk_space", What: "the disk of the data directory (/data) is full"}}
		}, "disk_space", "is full"},
		"an error in a file": {func(_ *picture, n2 *topology.Reported) {
			n2.Reason, n2.Problems = failover.ReasonConfig+"line 7", []topology.Problem{{Code: "config_file", What: "errors: line 7"}}
		}, "config_file", "line 7"},
		"a delay that stops the stream": {func(_ *picture, n2 *topology.Reported) {
			n2.Streaming, n2.Reason, n2.Problems = false, "delay", []topology.Problem{{Code: "replay_waits", What: "delay"}}
		}, "replay_waits", "delay"},
		"a server that refuses sessions": {func(p *picture, n2 *topology.Reported) {
			p.Servers[1].Err = &pgconn.PgError{Code: "57P03"}
			n2.State, n2.Reason, n2.Problems = "starting", "recovery", []topology.Problem{{Code: "refuses_sessions", What: "recovery"}}
		}, "refuses_sessions", "recovery"},
		"a gap in the archive": {func(p *picture, _ *topology.Reported) {
			p.Overview.Bulletin.Nodes[0].Archive = &wal.Archive{Mode: "on", Missing: []string{"000000010000000000000003"}}
		}, "archive_gap", "000000010000000000000003"},
		"a primary that cannot archive": {func(p *picture, _ *topology.Reported) {
			p.Overview.Bulletin.Nodes[0].Archive = &wal.Archive{Mode: "on", Problem: "archive_command fails"}
		}, "archive", "archive_command fails"},
		"a replica that would not archive": {func(p *picture, n2 *topology.Reported) {
			p.Overview.Bulletin.Nodes[0].Archive, n2.Archive = &wal.Archive{Mode: "on"}, &wal.Archive{Mode: "off"}
		}, "archive_mode", "is off"},
		"a full server":              {func(p *picture, _ *topology.Reported) { p.Servers[1].Err = &pgconn.PgError{Code: "53300"} }, "too_many_connections", "no further"},
		"a replica that is starting": {func(_ *picture, n2 *topology.Reported) { n2.State = "starting" }, "postgres_starting", "starting"},
	} {
		t.Run(name, func(t *testing.T) {
			p := healthyPicture()
			tt.spoil(p, &p.Overview.Bulletin.Nodes[1])
			if found := p.findings(); len(found) != 1 || found[0].Code != tt.code || !strings.Contains(found[0].What, tt.what) || found[0].Why == "" {
				t.Errorf("findings = %+v, want only %s with %q", found, tt.code, tt.what)
			}
		})
	}
}

func TestAFailingArchiveAfterAMajorUpgradeNamesTheStanza(t *testing.T) {
	tier.Quick(t)
	for source, spoil := range map[string]func(*picture){
		"the server":    func(p *picture) { p.Servers[0].Unarchived = "000000010000000000000005" },
		"the companion": func(p *picture) { p.Overview.Bulletin.Nodes[0].Archive = &wal.Archive{Mode: "on", Problem: "it fails"} },
	} {
		for stage, want := range map[failover.UpgradeStage]bool{"": false, failover.UpgradeTrial: true, failover.UpgradeFinished: true} {
			p := healthyPicture()
			spoil(p)
			p.Overview.Upgrade = failover.Upgrade{Stage: stage, OldSystemID: 1}
			found := p.findings()
			got := slices.ContainsFunc(found, func(f Finding) bool { return f.Code == "archive" && strings.Contains(f.Fix, "stanza-upgrade") })
			if got != want {
				t.Errorf("reported by %s in the stage %q: findings = %+v, want stanza-upgrade: %v", source, stage, found, want)
			}
		}
	}
}

func TestNoRemedyDiscardsTheDataOfANodeThatIsAhead(t *testing.T) {
	tier.Quick(t)
	const reason = "it has WAL up to 0/9: run helios promote n2"
	for name, spoil := range map[string]func(p *picture, n2 *topology.Reported){
		"it does not stream":   func(_ *picture, n2 *topology.Reported) { n2.Streaming = false },
		"it has diverged":      func(_ *picture, n2 *topology.Reported) { n2.State = "diverged" },
		"a higher timeline":    func(_ *picture, n2 *topology.Reported) { n2.Timeline = 9 },
		"it no longer reports": func(_ *picture, n2 *topology.Reported) { n2.State = stateUnknown },
		"another identifier":   func(p *picture, _ *topology.Reported) { p.Servers[1].SystemID++ },
		"a slot has lost WAL":  func(p *picture, _ *topology.Reported) { p.Servers[0].Slots[1].Status = "lost" },
	} {
		t.Run(name, func(t *testing.T) {
			p := healthyPicture()
			n2 := &p.Overview.Bulletin.Nodes[1]
			n2.Ahead, n2.Reason = true, reason
			spoil(p, n2)
			found := p.findings()
			discards := func(f Finding) bool { return strings.Contains(f.Fix, "reinit") || strings.Contains(f.Fix, "remove") }
			if slices.ContainsFunc(found, discards) || !slices.ContainsFunc(found, func(f Finding) bool { return f.Fix == reason }) {
				t.Errorf("findings = %+v, want the node's reason as the remedy, and none that discards data", found)
			}
		})
	}
}
