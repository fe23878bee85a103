package doctor

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/internal/companion/certs"
	"github.com/heliosdb/helios/internal/companion/pgctl"
	"github.com/heliosdb/helios/internal/testkit/tier"
	"github.com/heliosdb/helios/server/api"
	"github.com/heliosdb/helios/server/client"
	"github.com/heliosdb/helios/topology"
)

var noon = time.Date(2026, 11, 1, 12, 0, 0, 0, time.UTC)

// healthyPicture returns a picture of a healthy cluster: three nodes, with n1 as the primary.
func healthyPicture() *picture {
	o := &api.Overview{
		Companion: "n1", Leader: api.Leader{Name: "n2"}, Epoch: 4, Phase: failover.PhaseReady, Primary: "n1",
		Settings: api.SettingsOf(failover.DefaultSettings()), Bulletin: &topology.Bulletin{Phase: "ready", Primary: "n1", Timeline: 3},
	}
	p := &picture{Now: noon, Addrs: []string{"n1:7101"}, Overview: o}
	for _, name := range []string{"n1", "n2", "n3"} {
		m := failover.Member{Name: name, Companion: name + ":7101", Postgres: name + ":5432"}
		role := "replica"
		if name == "n1" {
			role = "primary"
		}
		o.Members = append(o.Members, m)
		o.Bulletin.Nodes = append(o.Bulletin.Nodes, topology.Reported{Name: name, Role: role, State: "up", Streaming: role == "replica"})
		p.Companions = append(p.Companions, companionAnswer{Member: m, Sight: sight(role, 0, 0), Later: sight(role, time.Second, 0)})
		p.Servers = append(p.Servers, serverAnswer{
			Node: name, Addr: m.Postgres, Member: true, InRecovery: role == "replica", SystemID: 7301,
			Settings: map[string]string{"wal_log_hints": "on", "data_checksums": "off", "synchronous_standby_names": "helios", "max_wal_senders": "10"},
			Slots:    []slotAnswer{{Name: "helios_n2", Active: true, Status: "reserved", Held: 16 << 20}, {Name: "spare", Status: "reserved", Held: 16 << 20}},
		})
	}
	p.Local = machineAnswer{
		PGData: "/data", Control: &pgctl.ControlData{WALLogHints: true},
		Disks: []diskAnswer{{"PostgreSQL", "/data", 50 << 30, 100 << 30}, {"the companion", "/data.helios", 50 << 30, 100 << 30}},
		Certs: []certs.Info{{File: "node.crt", NotAfter: noon.Add(100 * 24 * time.Hour)}},
	}
	return p
}

// sight returns the answer of a node with the given role. The parameter after is the time from noon
// to the request. The parameter ahead is the error of the node's clock.
func sight(role string, after, ahead time.Duration) *client.Sight {
	at := noon.Add(after)
	return &client.Sight{Health: api.Health{Role: role}, Sent: at, Received: at.Add(20 * time.Millisecond), Date: at.Add(ahead).Truncate(time.Second)}
}

func refusedPassword() error {
	return fmt.Errorf("failed to connect: %w", &pgconn.PgError{Code: "28P01", Message: "password authentication failed"})
}

func TestAHealthyClusterHasNoFindings(t *testing.T) {
	tier.Quick(t)
	if found := healthyPicture().findings(); len(found) > 0 {
		t.Errorf("Findings = %+v, want none", found)
	}
}

func TestEveryProblemIsFoundWithItsRemedy(t *testing.T) {
	tier.Quick(t)
	for name, tt := range map[string]struct {
		spoil func(p *picture)
		code  string
		node  string
		what  string // a part of it
		fix   string // a part of it
	}{
		"no companion": {
			func(p *picture) {
				*p = picture{Now: noon, Addrs: []string{"h:7101"}, Err: errors.New("connection refused")}
			},
			"no_companion", "", "no companion answers at h:7101: connection refused", "helios server",
		},
		"no companion of several": {
			func(p *picture) {
				*p = picture{Now: noon, Addrs: []string{"h:7101", "i:7101"}, Err: fmt.Errorf("%w: h:7101: refused; i:7101: refused", client.ErrAway)}
			},
			"no_companion", "", "no companion answers at h:7101: refused; i:7101: refused", "helios server",
		},
		"a companion that does not answer": {
			func(p *picture) {
				p.Companions[2] = companionAnswer{Member: p.Companions[2].Member, Err: fmt.Errorf("%w: n3:7101: no answer within 5s", client.ErrAway)}
			},
			"unreachable_companion", "n3", "does not answer at n3:7101: no answer within 5s", "systemctl status helios",
		},
		"wrong token": {
			func(p *picture) { p.Companions[1].Err = &api.Error{Code: api.CodeUnauthorized, Message: "wrong token"} },
			"wrong_credentials", "n2", "refuses the token or certificate: wrong token", "--token_file",
		},
		"wrong password": {
			func(p *picture) { p.Servers[1].Err = refusedPassword() },
			"wrong_credentials", "n2", "PostgreSQL at n2:5432 refuses the login: failed to connect: ", "pg_hba.conf",
		},
		"PostgreSQL that does not answer": {
			func(p *picture) { p.Servers[1].Err = errors.New("failed to connect:\n\tn2:5432: no answer within 5s") },
			"unreachable_postgres", "n2", "PostgreSQL does not answer at n2:5432: failed to connect: n2:5432: no answer", "listen_addresses",
		},
		"no wal_log_hints": {
			func(p *picture) { p.Servers[1].Settings["wal_log_hints"] = "off" },
			"no_rewind", "n2", "it has neither wal_log_hints nor checksums", "wal_log_hints = on",
		},
		"no wal_log_hints in the control file": {
			func(p *picture) { p.Local.Control.WALLogHints = false },
			"no_rewind", "", "the data in /data has neither", "wal_log_hints = on",
		},
		"an invalid data directory": {
			func(p *picture) { p.Local.Control, p.Local.ControlErr = nil, errors.New("no such file") },
			"pgdata", "", "cannot be read: no such file", "--pg_bin",
		},
		"a problem of this machine's server": {
			func(p *picture) {
				p.Local.Problems = []pgctl.Problem{{What: "settings wait for a restart: wal_level", Hint: "restart the server"}}
			},
			"local_server", "", "the server in /data: settings wait for a restart: wal_level", "restart the server",
		},
		"settings of this machine's server that are also checked over SQL": {
			func(p *picture) {
				p.Local.Problems = []pgctl.Problem{{What: "settings wait for a restart: max_wal_senders, wal_log_hints", Hint: "restart the server"}}
			},
			"local_server", "", "wait for a restart: max_wal_senders, wal_log_hints", "restart the server",
		},
		"few WAL senders for the number of nodes": {
			func(p *picture) {
				p.Local.Problems = []pgctl.Problem{{What: "max_wal_senders is 5, but a cluster of 3 nodes may need 6", Hint: "increase it"}}
			},
			"local_server", "", "may need 6", "increase it",
		},
		"settings that wait for a restart": {
			func(p *picture) { p.Servers[1].Pending = []string{"max_connections", "wal_log_hints"} },
			"pending_restart", "n2", "settings wait for a restart: max_connections, wal_log_hints", "helios restart --pending",
		},
		"a paused replay by SQL": {
			func(p *picture) { p.Servers[1].ReplayPaused = true },
			"replay_paused", "n2", "replay is paused", "pg_wal_replay_resume()",
		},
		"a paused replay by the companions": {
			func(p *picture) { p.Servers, p.Overview.Bulletin.Nodes[2].Reason = nil, "replay is paused" },
			"replay_paused", "n3", "replay is paused", "pg_wal_replay_resume()",
		},
		"a foreign synchronous_standby_names": {
			func(p *picture) { p.Servers[0].Settings["synchronous_standby_names"] = "*" },
			"synchronous_standby_names", "n1", `synchronous_standby_names is "*", not helios_`, "ALTER SYSTEM",
		},
		"few WAL senders": {
			func(p *picture) { p.Servers[0].Settings["max_wal_senders"] = "2" },
			"max_wal_senders", "n1", "max_wal_senders is 2", "max_wal_senders = 10",
		},
		"a server of another cluster": {
			func(p *picture) { p.Servers[2].SystemID = 1 },
			"two_systems", "", "n3 have system identifier 1", "which data you need",
		},
		"a restored backup beside an empty cluster": {
			func(p *picture) {
				n := &p.Overview.Bulletin.Nodes[1]
				n.State, n.Timeline, n.OtherSystemID = "down", 4, 1
				p.Servers[1].Err = errors.New("connection refused")
			},
			"other_data", "n2", "system identifier 1", "to make a restored backup the cluster",
		},
		"WAL that cannot be archived": {
			func(p *picture) { p.Servers[0].Unarchived = "000000010000000000000005" },
			"archive", "n1", "000000010000000000000005 cannot be archived", "archive_command",
		},
		"a slot that is full": {
			func(p *picture) { p.Servers[0].Slots[1] = slotAnswer{Name: "old", Status: "lost"} },
			"slot_full", "n1", "the WAL of slot old was removed", "pg_drop_replication_slot('old')",
		},
		"a slot that will be full": {
			func(p *picture) {
				p.Servers[0].Slots[1] = slotAnswer{Name: "old", Status: "unreserved", Held: 20 << 30}
			},
			"slot_full", "n1", "the WAL of slot old will be removed: it retains 20 GB", "max_slot_wal_keep_size = '40960MB', and SELECT pg_reload_conf(); or, if the slot is not needed, on n1: SELECT pg_drop_replication_slot('old')",
		},
		"a slot through which a program archives WAL": {
			func(p *picture) { p.Servers[0].Slots[1] = slotAnswer{Name: "barman", Active: true} },
			"slot_bound", "n1", "slot barman stays behind", "pg_create_physical_replication_slot('barman', true)",
		},
		"a logical slot that could be copied": {
			func(p *picture) {
				p.Servers[0].Slots[1] = slotAnswer{Name: "events", Active: true, Logical: true, CanFailover: true}
			},
			"slot_bound", "n1", "slot events stays behind", "SET (failover = true)",
		},
		"an unused slot": {
			func(p *picture) { p.Servers[0].Slots[1] = slotAnswer{Name: "old", Status: "extended", Held: 2 << 30} },
			"slot_inactive", "n1", "slot old is not in use but retains 2048 MB of WAL", "pg_drop_replication_slot('old')",
		},
		"an unused slot that will be full": {
			func(p *picture) {
				p.Servers[0].Settings["max_slot_wal_keep_size"] = "100"
				p.Servers[0].Slots[1] = slotAnswer{Name: "old", Status: "reserved", Held: 60 << 20}
			},
			"slot_inactive", "n1", "slot old is not in use but retains 60 MB of WAL, of the 100 MB that", "pg_drop_replication_slot('old')",
		},
		"two primaries by their companions": {
			func(p *picture) { p.Companions[2].Sight = sight("primary", 0, 0) },
			"two_primaries", "n3", "n1 and n3 are both primaries", "start helios server on n3",
		},
		"two primaries by SQL": {
			func(p *picture) { p.Servers[1].InRecovery = false },
			"two_primaries", "n2", "n1 and n2 are both primaries", "start helios server on n2",
		},
		"two primaries and no companion": {
			func(p *picture) { p.Servers[1].InRecovery, p.Overview, p.Companions = false, nil, nil },
			"two_primaries", "", "n1 and n2 are both primaries", "stop all except the one",
		},
		"an even number of voters": {
			func(p *picture) { p.Overview.Members[2].NonVoter = true },
			"even_voters", "", "2 companions vote, an even number", "helios replicas add --witness NAME",
		},
		"an even number of voters, and a witness among them": {
			func(p *picture) {
				p.Overview.Members = append(p.Overview.Members, failover.Member{Name: "w", Witness: true})
				p.Overview.Bulletin.Nodes = append(p.Overview.Bulletin.Nodes, topology.Reported{Name: "w", Role: "witness", State: "up"})
			},
			"even_voters", "", "4 companions vote, an even number", "helios replicas remove w; or add another voter",
		},
		"one voter": {
			func(p *picture) { p.Overview.Members[1].NonVoter, p.Overview.Members[2].NonVoter = true, true },
			"one_voter", "", "one companion votes", "helios replicas add NAME",
		},
		"no quorum": {
			func(p *picture) {
				p.Overview.Leader.Name = ""
				for _, i := range []int{0, 2} {
					p.Companions[i].Err, p.Companions[i].Sight = errors.New("refused"), nil
				}
			},
			"no_quorum", "", "2 of 3 votes are needed", "start the companions of n1, n3 with systemctl start helios; if they are lost permanently, helios help failover",
		},
		"no quorum although all companions answer": {
			func(p *picture) { p.Overview.Leader.Name = "" },
			"no_quorum", "", "2 of 3 votes are needed", "that they can reach each other: n1:7101, n2:7101, n3:7101",
		},
		"a companion that was started alone": {
			func(p *picture) {
				p.Overview = &api.Overview{Companion: "n3", Bulletin: &topology.Bulletin{}}
				p.Companions = nil
			},
			"no_quorum", "n3", "no other companion answers it", "start the other companions",
		},
		"a companion that was removed": {
			func(p *picture) { p.Overview.Companion, p.Overview.Leader.Name = "n4", "" },
			"no_member", "n4", "is not a member of the cluster", "on n4 stop helios server and then PostgreSQL",
		},
		"a member without reports": {
			func(p *picture) { p.Overview.Bulletin.Nodes = p.Overview.Bulletin.Nodes[:2] },
			"never_heard", "n3", "the leader gets no reports from it", "helios replicas remove n3",
		},
		"a member whose reports have stopped": {
			func(p *picture) { p.Overview.Bulletin.Nodes[2].State = "unknown" },
			"never_heard", "n3", "the leader gets no reports from it", "helios replicas remove n3",
		},
		"a PostgreSQL that is down": {
			func(p *picture) {
				p.Overview.Bulletin.Nodes[1].State, p.Overview.Bulletin.Nodes[1].Reason = "down", "it exited"
			},
			"postgres_down", "n2", "its PostgreSQL is down: it exited", "journalctl",
		},
		"a primary whose commits wait for ever": {
			func(p *picture) { p.Overview.Bulletin.Nodes[0].Reason = "commits would wait for ever" },
			"impaired", "n1", "commits would wait for ever", "correct what the problem names",
		},
		"a replica promoted without the companions": {
			func(p *picture) {
				n := &p.Overview.Bulletin.Nodes[1]
				n.Role, n.State, n.Timeline = "primary", "down", 4
				p.Servers[1].Err = errors.New("connection refused")
			},
			"astray", "n2", "on timeline 4, but the cluster is on 3", "helios reinit n2",
		},
		"a replica that diverged": {
			func(p *picture) { p.Overview.Bulletin.Nodes[1].State = "diverged" },
			"diverged", "n2", "has diverged", "helios reinit n2",
		},
		"a replica that receives nothing": {
			func(p *picture) {
				p.Overview.Bulletin.Nodes[1].Streaming, p.Overview.Bulletin.Nodes[1].Reason = false, "no pg_hba.conf entry"
			},
			"not_streaming", "n2", "it does not receive WAL: no pg_hba.conf entry", "pg_hba.conf of the primary",
		},
		"a paused replica that has lost its connection": {
			func(p *picture) {
				p.Overview.Bulletin.Nodes[1].Streaming, p.Overview.Bulletin.Nodes[1].Reason = false, replayPaused
			},
			"not_streaming", "n2", "it does not receive WAL: replay is paused", "resume its replay",
		},
		"a wrong line in a configuration file": {
			func(p *picture) {
				p.Overview.Bulletin.Nodes[1].Reason = failover.ReasonConfig + "postgresql.conf line 7: work_memory: unrecognized configuration parameter"
			},
			"config_file", "n2", "PostgreSQL's configuration files have errors: postgresql.conf line 7", "pg_reload_conf",
		},
		"commits that wait for too many standbys": {
			func(p *picture) { p.Overview.Settings.Mode, p.Overview.Settings.K = failover.Semisync, 3 },
			"too_few_standbys", "", "commits should wait for 3 standbys, but the cluster has only 2", "helios settings set k=2",
		},
		"a clock that is off": {
			func(p *picture) {
				p.Companions[2].Sight, p.Companions[2].Later = sight("replica", 0, -5*time.Second), nil
			},
			"clock_off", "n3", "its clock differs from the others by -4.5s", "chronyc tracking",
		},
		"a clock that jumped": {
			func(p *picture) { p.Companions[2].Later = sight("replica", time.Second, 10*time.Second) },
			"clock_jump", "n3", "its clock jumped by 10s during this check", "suspend",
		},
		"our clock jumped": {
			func(p *picture) { p.Local.Jumped = -3 * time.Second },
			"clock_jump", "", "this machine's clock jumped by -3s", "suspend",
		},
		"a full disk": {
			func(p *picture) { p.Local.Disks[0].Free = 100 << 20 },
			"disk_space", "", "100 MB of 100 GB are free on the disk of PostgreSQL, /data", "free space",
		},
		"a large disk that is nearly full": {
			func(p *picture) { p.Local.Disks[1] = diskAnswer{"the companion", "/s", 40 << 30, 1000 << 30} },
			"disk_space", "", "40 GB of 1000 GB are free on the disk of the companion, /s", "free space",
		},
		"a certificate that expires": {
			func(p *picture) { p.Local.Certs[0].NotAfter = noon.Add(5 * 24 * time.Hour) },
			"certificate", "", "node.crt expires in 5 days", "helios cert renew",
		},
		"an invalid certificate": {
			func(p *picture) { p.Local.Certs[0].Problem = "has expired" },
			"certificate", "", "node.crt: has expired", "helios cert renew",
		},
		"a pause": {
			func(p *picture) { p.Overview.Paused = true },
			"paused", "", "the cluster is paused", "helios resume",
		},
		"no automatic failover": {
			func(p *picture) { p.Overview.Settings.AutoFailover = false },
			"no_auto_failover", "", "failover is not automatic", "auto_failover=on",
		},
		"maintenance": {
			func(p *picture) { p.Overview.Members[1].Maintenance = true },
			"maintenance", "n2", "it is in maintenance", "helios maintenance off n2",
		},
		"no check over SQL": {
			func(p *picture) { p.Servers = nil },
			"not_asked", "", "the PostgreSQL servers were not checked", "helios doctor --dsn helios://postgres@n1:5432,n2:5432,n3:5432/postgres",
		},
	} {
		t.Run(name, func(t *testing.T) {
			p := healthyPicture()
			tt.spoil(p)
			for _, f := range p.findings() {
				if f.Why == "" || f.Fix == "" {
					t.Errorf("%+v lacks a reason or a remedy", f)
				}
				if f.Code == tt.code {
					if f.Node != tt.node || !strings.Contains(f.What, tt.what) || !strings.Contains(f.Fix, tt.fix) {
						t.Errorf("found %+v, want %q of %q, with %q", f, tt.what, tt.node, tt.fix)
					}
					return
				}
			}
			t.Errorf("Findings = %+v, want %s among them", p.findings(), tt.code)
		})
	}
}

func TestCopiesOfLogicalSlotsAreNoFault(t *testing.T) {
	tier.Quick(t)
	p := healthyPicture()
	p.Servers[0].Slots[1] = slotAnswer{Name: "events", Active: true, Logical: true, Failover: true, CanFailover: true}
	p.Servers[1].Slots[1] = slotAnswer{Name: "events", Status: "extended", Held: 20 << 30, Logical: true, Failover: true, Synced: true, CanFailover: true}
	if found := p.findings(); len(found) > 0 {
		t.Errorf("Findings = %+v, want none", found)
	}
}

func TestOneFaultIsOneFinding(t *testing.T) {
	tier.Quick(t)
	p := healthyPicture()
	p.Servers[1].Err = refusedPassword()
	p.Companions[0].Sight = sight("primary", 0, 900*time.Millisecond) // less than one second can come from rounding
	found := p.findings()
	if len(found) != 1 {
		t.Errorf("Findings = %+v, want one", found)
	}

	p = healthyPicture()
	p.Servers[1].Pending, p.Servers[1].ReplayPaused, p.Overview.Bulletin.Nodes[1].Reason = []string{"max_wal_senders"}, true, "replay is paused"
	p.Local.Problems = []pgctl.Problem{{What: "settings wait for a restart: max_wal_senders"}}
	if found := p.findings(); len(found) != 2 {
		t.Errorf("Findings = %+v, want a paused replay and settings that wait", found)
	}

	p = healthyPicture()
	p.Companions[2].Err, p.Companions[2].Sight, p.Overview.Bulletin.Nodes[2].State = errors.New("refused"), nil, "unknown"
	if found := p.diagnose(); len(found) != 2 || found[1].Cause == "" {
		t.Errorf("Findings = %+v, want one cause", found)
	}
}

func TestOwnWrongClockIsNotBlamedOnCompanions(t *testing.T) {
	tier.Quick(t)
	p := healthyPicture()
	for i := range p.Companions {
		p.Companions[i].Sight, p.Companions[i].Later = sight("replica", 0, time.Hour), nil
	}
	p.Companions[0].Sight.Role = "primary"
	for _, f := range p.findings() {
		if f.Node != "" {
			t.Errorf("found %+v although all companions agree", f)
		}
	}
}

func TestServersAreIdentifiedByTheirStartTime(t *testing.T) {
	tier.Quick(t)
	p := healthyPicture()
	for i := range p.Overview.Bulletin.Nodes {
		p.Overview.Bulletin.Nodes[i].StartedAt = noon.Add(time.Duration(i) * time.Minute)
		p.Servers[i].StartedAt = noon.Add(time.Duration(i)*time.Minute + 500*time.Millisecond)
	}
	p.Servers[0].Err = errors.New("unreachable by that name") // n1 answers only at 10.0.0.1
	p.Servers = append(p.Servers,
		serverAnswer{Node: "10.0.0.1:5432", Addr: "10.0.0.1:5432", StartedAt: noon, SystemID: 7301, Settings: p.Servers[0].Settings},
		serverAnswer{Node: "10.0.0.2:5432", Addr: "10.0.0.2:5432", StartedAt: noon.Add(time.Minute), InRecovery: true})
	p.identifyServers()
	var names []string
	for _, s := range p.Servers {
		names = append(names, s.Node+"@"+s.Addr)
	}
	if got, want := strings.Join(names, " "), "n2@n2:5432 n3@n3:5432 n1@10.0.0.1:5432"; got != want {
		t.Errorf("the servers are %s, want %s", got, want)
	}
	if found := p.findings(); len(found) > 0 {
		t.Errorf("Findings = %+v, want none", found)
	}
}

func TestFindingsContainNoSecrets(t *testing.T) {
	tier.Quick(t)
	p := healthyPicture()
	p.secrets = []string{"", "sesame"}
	p.Servers[1].Err = errors.New("cannot parse `password=sesame`")
	for _, f := range p.findings() {
		if want := "cannot parse `password=…`"; !strings.HasSuffix(f.What, want) {
			t.Errorf("found %q, want %q at its end", f.What, want)
		}
	}
}
