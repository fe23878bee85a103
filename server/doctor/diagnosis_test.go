package doctor

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/internal/testkit/tier"
	"github.com/heliosdb/helios/topology"
)

// kill makes the machines with these indexes give no answer.
func (p *picture) kill(nodes ...int) {
	refused := errors.New("connection refused")
	for _, i := range nodes {
		p.Companions[i] = companionAnswer{Member: p.Companions[i].Member, Err: refused}
		p.Servers[i].Err = refused
		p.Overview.Bulletin.Nodes[i].State = stateUnknown
	}
}

// killPrimary kills n1. Its replicas lose their stream.
func (p *picture) killPrimary() {
	p.kill(0)
	p.Overview.Bulletin.Nodes[1].Streaming, p.Overview.Bulletin.Nodes[2].Streaming = false, false
}

func (p *picture) fence(warnings ...string) {
	p.Overview.Phase = failover.PhaseFenced
	b := p.Overview.Bulletin
	b.Phase, b.Primary, b.Warnings = string(failover.PhaseFenced), "", warnings
}

// report gives a node a state and a problem.
func (p *picture) report(node int, state, code, what string) *topology.Reported {
	n := &p.Overview.Bulletin.Nodes[node]
	n.State, n.Problems = state, append(n.Problems, topology.Problem{Code: code, What: what, Fix: "correct it"})
	return n
}

// outline returns the findings as "level code nodes", with the codes of their effects in parentheses.
func outline(findings []Finding) string {
	var parts []string
	for i, f := range findings {
		switch {
		case f.Cause == "":
			parts = append(parts, strings.TrimSpace(string(f.Level)+" "+f.Code+" "+f.Node))
		case findings[i-1].Cause == "":
			parts[len(parts)-1] += " (" + f.Code + ")"
		case findings[i-1].Code != f.Code:
			parts[len(parts)-1] = strings.TrimSuffix(parts[len(parts)-1], ")") + " " + f.Code + ")"
		}
	}
	return strings.Join(parts, "; ")
}

func TestTheCauseComesFirst(t *testing.T) {
	tier.Quick(t)
	const full = "the disk of the data directory (/data) is full"
	for _, tt := range []struct {
		name    string
		spoil   func(p *picture)
		want    string
		command string // the first one of the first finding
	}{
		{"healthy", func(*picture) {}, "", ""},
		{"a dead replica", func(p *picture) { p.kill(2) }, "risk never_heard n3 (unreachable_companion unreachable_postgres)", "systemctl start helios"},
		{"a replica that is cut off", func(p *picture) { p.Overview.Bulletin.Nodes[2].State = stateUnknown }, "risk never_heard n3", "systemctl start helios"},
		{"a new leader waits for a first report", func(p *picture) {
			p.Overview.Bulletin.Nodes[2].State, p.Overview.Bulletin.Nodes[2].Age = stateUnknown, time.Second
		}, "", ""},
		{
			"no majority", func(p *picture) { p.killPrimary(); p.kill(2); p.Overview.Leader.Name = "" },
			"outage no_quorum (unreachable_companion unreachable_postgres not_streaming)", "systemctl start helios",
		},
		{
			"no majority, and an old report of a primary that is up",
			func(p *picture) { p.kill(0, 2); p.Overview.Leader.Name, p.Overview.Bulletin.Nodes[0].State = "", "up" },
			"outage no_quorum (unreachable_companion unreachable_postgres)", "systemctl start helios",
		},
		{
			"only the companion that answers is cut off", func(p *picture) { p.Overview.Leader.Name, p.Companions[0].Sight.LeaseMS = "", 900 },
			"risk no_quorum", "",
		},
		{
			"a dead primary in a pause", func(p *picture) {
				p.killPrimary()
				p.Overview.Paused, p.Overview.Bulletin.Warnings = true, []string{"n1 is silent: no failover, the cluster is paused"}
			},
			"outage primary_down n1 (warning never_heard unreachable_companion unreachable_postgres not_streaming paused)", "helios resume",
		},
		{
			"a dead primary without automatic failover", func(p *picture) { p.killPrimary(); p.Overview.Settings.AutoFailover = false },
			"outage primary_down n1 (never_heard unreachable_companion unreachable_postgres not_streaming no_auto_failover)", "helios failover",
		},
		{
			"a failover", func(p *picture) { p.killPrimary(); p.fence() },
			"outage no_primary (never_heard unreachable_companion unreachable_postgres)", "helios watch",
		},
		{
			"an election that waits for a node", func(p *picture) { p.killPrimary(); p.fence("epoch 5 has no node that can become the primary") },
			"outage warning (never_heard unreachable_companion unreachable_postgres)", "systemctl start helios",
		},
		{
			"a full disk on the primary", func(p *picture) { p.report(0, "up", "disk_space", full).Reason = full },
			"outage disk_space n1", "",
		},
		{
			"a full disk has ended the only candidate", func(p *picture) {
				p.report(0, "down", "disk_space", full)
				p.report(0, "down", "postgres_ended", "PostgreSQL has ended: no space left")
				p.fence("epoch 5 has no node that can become the primary")
			},
			"outage disk_space n1 (postgres_down postgres_ended warning)", "",
		},
		{
			"a full disk on a replica", func(p *picture) { p.report(1, "down", "disk_space", full) },
			"risk disk_space n2 (postgres_down)", "",
		},
		{
			"a disk that is nearly full explains nothing", func(p *picture) { p.report(1, "down", "disk_space", "the disk is nearly full") },
			"risk postgres_down n2; risk disk_space n2", "journalctl -u helios",
		},
		{
			"commits wait for two stopped standbys", func(p *picture) {
				p.Overview.SyncSet = failover.SyncSet{K: 1, Members: []string{"n2", "n3"}}
				p.report(0, "up", "commits_wait", "commits wait").Reason = "commits wait"
				p.Overview.Bulletin.Nodes[1].State, p.Overview.Bulletin.Nodes[2].State = "down", "down"
			},
			"outage postgres_down n2, n3 (commits_wait)", "journalctl -u helios",
		},
		{
			"commits wait for standbys in maintenance", func(p *picture) {
				p.Overview.Settings.Mode, p.Overview.Settings.K = failover.Semisync, 1
				p.report(0, "up", "commits_wait", "commits wait").Reason = "commits wait"
				p.Overview.Members[1].Maintenance, p.Overview.Members[2].Maintenance = true, true
			},
			"outage too_few_standbys (commits_wait); note maintenance n2, n3", "helios maintenance off n2",
		},
		{
			"a pending restart on all nodes, in a pause", func(p *picture) {
				p.Overview.Paused = true
				for i := range p.Servers {
					p.Servers[i].Pending = []string{"shared_buffers"}
				}
			},
			"risk pending_restart n1, n2, n3; note paused", "helios restart --pending",
		},
		{
			"a diverged replica", func(p *picture) { p.Overview.Bulletin.Nodes[1].State = "diverged" },
			"risk diverged n2", "helios reinit n2",
		},
	} {
		t.Run(tt.name, func(t *testing.T) {
			p := healthyPicture()
			tt.spoil(p)
			found := p.diagnose()
			if got := outline(found); got != tt.want {
				t.Errorf("diagnose = %s\nwant       %s", got, tt.want)
			}
			if tt.command != "" && slices.Index(found[0].Commands.All(), tt.command) != 0 {
				t.Errorf("the commands of %q are %q, want %s first", found[0].Fix, found[0].Commands, tt.command)
			}
		})
	}
}

func TestNoRemedyDeletesDataWhileNoPrimaryIsUp(t *testing.T) {
	tier.Quick(t)
	p := healthyPicture()
	p.killPrimary()
	p.Overview.Paused, p.Overview.Bulletin.Nodes[1].State = true, "diverged"
	p.Servers[2].SystemID, p.Servers[2].Slots[1] = 1, slotAnswer{Name: "old", Status: "lost"}
	if !slices.ContainsFunc(p.findings(), func(f Finding) bool { return discards(f.Fix) }) {
		t.Fatal("no check advises to delete data")
	}
	for _, f := range p.diagnose() {
		if discards(f.Fix) {
			t.Errorf("%s: %s", f.Code, f.Fix)
		}
	}
}

// Scripts select findings by the name in Node, or split it at commas.
func TestEachNodeCanHaveItsOwnFinding(t *testing.T) {
	tier.Quick(t)
	for apart, want := range map[bool]string{false: "risk disk_space n2, n3", true: "risk disk_space n2; risk disk_space n3"} {
		p := healthyPicture()
		p.apart = apart
		p.report(1, "up", "disk_space", "the disk is full")
		p.report(2, "up", "disk_space", "the disk is full")
		if got := outline(p.diagnose()); got != want {
			t.Errorf("findings with apart = %v: %s, want %s", apart, got, want)
		}
	}
}
