package main

import (
	"encoding/json"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/heliosdb/helios/cmd/helios/internal/cli"
	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/internal/testkit/must"
	"github.com/heliosdb/helios/internal/testkit/tier"
	"github.com/heliosdb/helios/lag/stats"
	"github.com/heliosdb/helios/server/api"
	"github.com/heliosdb/helios/topology"
)

// A fakeCompanion returns prepared answers and records the orders.
type fakeCompanion struct {
	addr    string
	members map[string]string // by node: address of a companion that closes every connection

	mu       sync.Mutex
	overview api.Overview // guarded by mu
	refusal  *api.Error   // guarded by mu; answer to every order; nil if orders succeed
	passing  bool         // guarded by mu; true if only the first order is refused
	asked    []string     // guarded by mu; received orders with their bodies
	token    string       // guarded by mu; Authorization header of the last order
	done     string       // name of the order in the answer to every order
}

// startFake starts a companion of a healthy cluster: n1 is the primary, n2 a replica, and
// w1 a witness.
func startFake(t *testing.T) *fakeCompanion {
	t.Helper()
	f := &fakeCompanion{done: "it", members: map[string]string{"n1": closingServer(t), "n2": closingServer(t), "w1": closingServer(t)}}
	f.overview = wellOverview(f.members)
	mux := http.NewServeMux()
	mux.HandleFunc("GET /v1/cluster", func(w http.ResponseWriter, _ *http.Request) { f.tell(w, &f.overview) })
	mux.HandleFunc("GET /v1/settings", func(w http.ResponseWriter, _ *http.Request) {
		f.tell(w, api.SettingsOf(failover.DefaultSettings()))
	})
	mux.HandleFunc("GET /v1/lag", func(w http.ResponseWriter, _ *http.Request) { f.tell(w, wellLag()) })
	mux.HandleFunc("GET /v1/history", func(w http.ResponseWriter, _ *http.Request) { f.tell(w, wellHistory()) })
	mux.HandleFunc("GET /health", func(w http.ResponseWriter, _ *http.Request) {
		f.tell(w, api.Health{Node: "n1", Role: "primary", Epoch: 4, LeaseMS: 1500})
	})
	mux.HandleFunc("GET /v1/watch", f.watch)
	mux.HandleFunc("POST /v1/dry-run/switchover", func(w http.ResponseWriter, _ *http.Request) {
		f.tell(w, api.Plan{Steps: []string{"stop the primary n1", "lose the rows of the unlogged tables on n1"}})
	})
	mux.HandleFunc("/", f.order)
	server := httptest.NewServer(mux)
	t.Cleanup(server.Close)
	f.addr = strings.TrimPrefix(server.URL, "http://")
	t.Setenv("HELIOS_COMPANION", f.addr)
	t.Setenv("HELIOS_TLS", "")
	t.Setenv("HELIOS_TOKEN_FILE", "")
	return f
}

// wellOverview returns the state of a healthy cluster.
func wellOverview(addrs map[string]string) api.Overview {
	b := &topology.Bulletin{
		SystemID: 7301, Epoch: 4, Phase: "ready", Timeline: 3, Primary: "n1", Companion: "n2", Term: 5, Seq: 9,
		Nodes: []topology.Reported{
			{Name: "n1", Addr: "db1:5432", Role: "primary", State: "up", Timeline: 3, CurrentLSN: 0x5000, Age: 20 * time.Millisecond},
			{Name: "n2", Addr: "db2:5432", Role: "replica", State: "up", Timeline: 3, ReceiveLSN: 0x5000, ReplayLSN: 0x4000, Streaming: true, Lag: 12 * time.Millisecond, Age: 1500 * time.Millisecond},
			{Name: "w1", Companion: addrs["w1"], Role: "witness", State: "up"},
		},
	}
	return api.Overview{
		Companion: "n1", Leader: api.Leader{Name: "n2", Address: addrs["n2"]}, SystemID: 7301, Epoch: 4, Phase: failover.PhaseReady,
		Primary: "n1", Timeline: 3, Settings: api.SettingsOf(failover.DefaultSettings()), Bulletin: b,
		Members: []failover.Member{
			{Name: "n1", Companion: addrs["n1"], Postgres: "db1:5432"},
			{Name: "n2", Companion: addrs["n2"], Postgres: "db2:5432", Zone: "eu1a", Priority: 5},
			{Name: "w1", Companion: addrs["w1"], Witness: true},
		},
	}
}

// wellLag returns the lag of one replica.
func wellLag() stats.Report {
	return stats.Report{Primary: "n1", Replicas: []stats.ReplicaReport{{
		Name: "n2", LagMS: new(12.0), BehindBytes: new(uint64(4096)), Trend: 3,
		OneMinute: stats.Quantiles{Samples: 9, P50: 10, P95: 15, P99: 1500}, TenMinutes: stats.Quantiles{Samples: 90, P50: 11, P95: 16, P99: 2000},
	}}}
}

// wellHistory returns a failover, an aborted switchover and an upgrade.
func wellHistory() api.History {
	at := time.Date(2026, 11, 1, 12, 0, 0, 0, time.UTC)
	return api.History{Transitions: []api.Transition{
		{
			Transition: failover.Transition{Epoch: 3, From: "n2", To: "n1", Reason: "n2 is dead", At: at, Timeline: 3},
			Timing:     api.Timing{DetectMS: 12, FenceMS: 3, SealMS: 20, ElectMS: 4, PromoteMS: 80, TotalMS: 119},
		},
		{Transition: failover.Transition{Epoch: 4, From: "n1", Reason: "by order", Planned: true, At: at, Aborted: "it did not stop"}},
		{Transition: failover.Transition{Epoch: 5, From: "n1", To: "n1", Reason: "to 17", Planned: true, Upgrade: true, At: at}},
	}}
}

func (f *fakeCompanion) tell(w http.ResponseWriter, v any) {
	f.mu.Lock()
	defer f.mu.Unlock()
	json.NewEncoder(w).Encode(v)
}

// watch sends two different bulletins, and then nothing until the client disconnects.
func (f *fakeCompanion) watch(w http.ResponseWriter, r *http.Request) {
	f.mu.Lock()
	first := *f.overview.Bulletin
	f.mu.Unlock()
	second := first
	second.Seq, second.Epoch, second.Phase, second.Primary, second.Hold = 10, 5, "fenced", "", true
	second.Nodes = append([]topology.Reported(nil), first.Nodes[:2]...)
	second.Warnings = []string{"epoch 5 has nobody who could take over"}
	second.Nodes[0].Role, second.Nodes[0].State, second.Nodes[0].Reason = "unknown", "down", "the connection broke"
	encoder := json.NewEncoder(w)
	for _, b := range []topology.Bulletin{first, first, second} {
		encoder.Encode(b)
	}
	w.(http.Flusher).Flush()
	<-r.Context().Done()
}

// order records an order, and answers with f.refusal or with success.
func (f *fakeCompanion) order(w http.ResponseWriter, r *http.Request) {
	body, _ := io.ReadAll(r.Body)
	f.mu.Lock()
	f.asked = append(f.asked, strings.TrimSpace(r.Method+" "+r.URL.Path+" "+string(body)))
	f.token = r.Header.Get("Authorization")
	refusal := f.refusal
	if f.passing {
		f.refusal = nil
	}
	f.mu.Unlock()
	if refusal != nil {
		w.WriteHeader(refusal.Status())
		f.tell(w, refusal)
		return
	}
	f.tell(w, api.Done{Order: f.done, Epoch: 5, Phase: failover.PhaseReady, Primary: "n2"})
}

// orders returns the orders that the companion has received.
func (f *fakeCompanion) orders() string {
	f.mu.Lock()
	defer f.mu.Unlock()
	return strings.Join(f.asked, "\n")
}

// named returns text with the addresses in f.members replaced by names of the same length.
func (f *fakeCompanion) named(text string) string {
	for name, addr := range f.members {
		text = strings.ReplaceAll(text, addr, "companion-of-"+name)
	}
	return text
}

func TestStatusShowsEveryMember(t *testing.T) {
	tier.Quick(t)
	f := startFake(t)
	f.overview.Members[0].Companion = f.addr
	f.overview.Members = append(f.overview.Members, failover.Member{Name: "n9", Companion: f.members["n2"], Postgres: "db9:5432", NonVoter: true})
	f.overview.Bulletin.Warnings = []string{"n2 runs as a primary, and so does n1"}
	code, out, stderr := runHelios(t.Context(), "", "status")
	want := `cluster 7301, epoch 4 ready, async, lease 2s, led by n2
risk  n2: its companion does not answer at companion-of-n2: EOF
    do:   on n2: run systemctl status helios; check that firewalls permit companion-of-n2 between all nodes
risk  w1: its companion does not answer at companion-of-w1: EOF
    do:   on w1: run systemctl status helios; check that firewalls permit companion-of-w1 between all nodes
risk  the leader warns: n2 runs as a primary, and so does n1
    do:   correct the problem that the warning names; helios watch shows when it is over
risk  n9: it is down or cut off: the leader gets no reports from it
    do:   on n9: systemctl start helios; if that runs, check the firewalls between the nodes; if the machine is lost permanently, run helios replicas remove n9
    also: n9: its companion does not answer at companion-of-n2: EOF
MEMBER  HOST             ROLE     STATE    TL  LSN     RECV  REPLAY  LAG   EPOCH  LEASE  NOTE
n1      db1:5432         primary  up       3   0/5000  -     -       -     4      1.5s
n2      db2:5432         replica  up       3   0/4000  0     4096 B  12ms  -      -      priority 5; zone eu1a
w1      companion-of-w1  witness  up       -   -       -     -       -     -      -
n9      db9:5432         unknown  unknown  -   -       -     -       -     -      -      no vote; no report yet
web UI: http://` + f.addr + `/ui/
`
	if out = f.named(out); code != cli.ExitOK || out != want {
		t.Errorf("status: exit code %d, %q, output\n%s\nwant\n%s", code, stderr, out, want)
	}
}

func TestExitCodesAndHintsOfCompanionCommands(t *testing.T) {
	tier.Quick(t)
	for name, tt := range map[string]struct {
		spoil func(*fakeCompanion)
		args  string
		code  int
		want  string
	}{
		"no writes":      {func(f *fakeCompanion) { f.overview.Bulletin.Primary = "" }, "status", cli.ExitFailed, "no node takes writes"},
		"a dead primary": {func(f *fakeCompanion) { f.overview.Bulletin.Nodes[0].State = "down" }, "status", cli.ExitFailed, "outage: n1: the primary is down"},
		"a primary whose commits wait": {func(f *fakeCompanion) {
			f.overview.Bulletin.Nodes[0].Reason = "commits would wait for ever"
		}, "status", cli.ExitFailed, "outage: n1: its PostgreSQL answers, but commits would wait for ever"},
		"a lost primary": {func(f *fakeCompanion) {
			n := &f.overview.Bulletin.Nodes[0]
			n.State, n.Reason = "unknown", "its companion has not reported for 7s"
		}, "status", cli.ExitFailed, "outage: n1: the primary does not answer"},
		"a new leader": {func(f *fakeCompanion) {
			f.overview.Members[0].Companion = f.addr // n1's own companion still reports a lease
			n := &f.overview.Bulletin.Nodes[0]
			n.State, n.Reason = "unknown", "its companion has not reported yet"
		}, "status", cli.ExitOK, ""},
		"no leader": {func(f *fakeCompanion) { f.overview.Bulletin, f.overview.Leader = nil, api.Leader{} }, "status", cli.ExitFailed, "outage: there is no leader"},
		"just started": {func(f *fakeCompanion) {
			f.overview = api.Overview{Companion: "n3"}
		}, "status", cli.ExitFailed, "n3: its companion was started, and no other companion answers it"},
		"removed":    {func(f *fakeCompanion) { f.overview.Companion = "n4" }, "status", cli.ExitFailed, "n4: its companion is not a member of the cluster"},
		"a pause":    {func(f *fakeCompanion) { f.overview.Bulletin, f.overview.Paused = nil, true }, "status", cli.ExitFailed, "paused"},
		"lag":        {nil, "lag --max 10ms", cli.ExitFailed, "n2 is 12ms behind, more than 10ms"},
		"little lag": {nil, "lag --max 1s", cli.ExitOK, ""},
		"refused": {func(f *fakeCompanion) {
			f.refusal = &api.Error{Code: api.CodeRefused, Message: "n2 lags", Hint: "wait"}
		}, "switchover n2", cli.ExitRefused, "helios: switchover: n2 lags\nhint: wait\n"},
		"unauthorized":     {func(f *fakeCompanion) { f.refusal = &api.Error{Code: api.CodeUnauthorized, Message: "no token"} }, "pause", cli.ExitRefused, "hint: give a token with --token_file"},
		"no leader, order": {func(f *fakeCompanion) { f.refusal = &api.Error{Code: api.CodeNoLeader, Message: "no leader"} }, "pause --timeout 250ms", cli.ExitFailed, "hint: more than half"},
		"no companion":     {nil, "status --companion $closing", cli.ExitAway, "no companion answers"},
		"nothing to watch": {nil, "watch --companion $closing,$closing", cli.ExitAway, "no companion answers"},
		"no address":       {nil, "status --companion somewhere", cli.ExitUsage, "--companion: "},
		"argument":         {nil, "status n1", cli.ExitUsage, `unexpected argument "n1"`},
		"no node":          {nil, "promote", cli.ExitUsage, "want the name of one node"},
		"two nodes":        {nil, "switchover n1 n2", cli.ExitUsage, "want one node at most"},
		"neither":          {nil, "maintenance n1", cli.ExitUsage, "want on or off"},
		"no timeout":       {nil, "status --timeout 0", cli.ExitUsage, "--timeout must be more than 0"},
		"no setting":       {nil, "settings set leese=3s", cli.ExitUsage, "did you mean lease?"},
		"setting as it is": {nil, "settings set lease", cli.ExitUsage, `"lease" is not NAME=VALUE`},
		"a member already": {nil, "replicas add n2", cli.ExitUsage, "n2 already is a member"},
		"loss for nothing": {nil, "failover --accept_loss n1", cli.ExitUsage, "--accept_loss needs --force"},
		"certificates":     {nil, "status --tls /nowhere", cli.ExitFailed, "contains neither node.crt nor client.crt"},
		"token":            {nil, "pause --token_file /nowhere", cli.ExitFailed, "token: stat /nowhere"},
	} {
		t.Run(name, func(t *testing.T) {
			f := startFake(t)
			if tt.spoil != nil {
				tt.spoil(f)
			}
			args := strings.ReplaceAll(tt.args, "$closing", f.members["n1"])
			code, _, stderr := runHelios(t.Context(), "", strings.Fields(args)...)
			if code != tt.code || !strings.Contains(stderr, tt.want) {
				t.Errorf("helios %s: exit code %d, stderr %q; want %d, %q", tt.args, code, stderr, tt.code, tt.want)
			}
		})
	}
}

func TestOrdersReachTheCompanion(t *testing.T) {
	tier.Quick(t)
	for args, want := range map[string]string{
		"switchover":                           `POST /v1/switchover {}`,
		"switchover n2":                        `POST /v1/switchover {"to":"n2"}`,
		"switchover --to n2":                   `POST /v1/switchover {"to":"n2"}`,
		"promote n2":                           `POST /v1/promote {"node":"n2"}`,
		"failover":                             `POST /v1/failover {}`,
		"failover n2 --force --accept-loss n1": `POST /v1/failover {"to":"n2","force":true,"accept_loss":"n1"}`,
		"pause":                                `POST /v1/pause {}`,
		"resume":                               `POST /v1/resume {}`,
		"maintenance on n2":                    `POST /v1/maintenance {"node":"n2","on":true}`,
		"maintenance off n2":                   `POST /v1/maintenance {"node":"n2","on":false}`,
		"reinit --force n2":                    `POST /v1/reinit/force {"node":"n2"}`,
		"dismiss feed":                         `POST /v1/dismiss {"slot":"feed"}`,
		"reinit --cancel n2":                   `POST /v1/reinit/cancel {"node":"n2"}`,
		"reinit n2":                            `POST /v1/reinit {"node":"n2"}`,
		"replicas remove n2":                   `DELETE /v1/nodes/n2`,
		"settings set k=2 lease=3s auto_failover=off max_failover_lag=16MB": `PATCH /v1/settings {"k":2,"auto_failover":false,"lease":"3s","max_failover_lag":16777216}`,
	} {
		t.Run(args, func(t *testing.T) {
			f := startFake(t)
			code, out, stderr := runHelios(t.Context(), "", strings.Fields(args)...)
			if got := f.orders(); code != cli.ExitOK || got != want {
				t.Errorf("helios %s: exit code %d, %q; the companion got %q, want %q", args, code, stderr, got, want)
			}
			if !strings.HasPrefix(out, "it done in ") || !strings.HasSuffix(out, ": epoch 5, n2 is the primary\n") {
				t.Errorf("helios %s printed %q", args, out)
			}
		})
	}
}

func TestSwitchoverNamesTheSlotsThatStayBehind(t *testing.T) {
	tier.Quick(t)
	for _, args := range []string{"switchover n2", "promote n2"} {
		f := startFake(t)
		f.overview.Bulletin.Nodes[0].BoundSlots = []string{"audit", "events"}
		if code, _, stderr := runHelios(t.Context(), "", strings.Fields(args)...); code != cli.ExitOK || !strings.Contains(stderr, "stay behind on n1: audit, events;") {
			t.Errorf("helios %s: exit code %d, stderr %q, want the slots that stay behind", args, code, stderr)
		} else if !strings.Contains(stderr, "loses the rows of the unlogged tables on n1") {
			t.Errorf("helios %s: stderr %q, want the unlogged tables", args, stderr)
		}
	}
}

func TestReinitIsNotReportedAsDone(t *testing.T) {
	tier.Quick(t)
	f := startFake(t)
	f.done = api.Order{Reinit: "n2"}.Name()
	code, out, stderr := runHelios(t.Context(), "", "reinit", "n2")
	if code != cli.ExitOK || !strings.HasPrefix(out, "reinit has begun: epoch 5, n2 is the primary; ") || strings.Contains(out, "done") {
		t.Errorf("helios reinit n2: exit code %d, %q, printed %q", code, stderr, out)
	}
}

func TestOrderIsRepeatedDuringAnElection(t *testing.T) {
	tier.Quick(t)
	f := startFake(t)
	f.refusal = &api.Error{Code: api.CodeNoLeader, Message: "no leader"}
	f.passing = true
	if code, _, stderr := runHelios(t.Context(), "", "pause"); code != cli.ExitOK {
		t.Errorf("exit code %d, %q, although there is a leader again", code, stderr)
	}
}

func TestLossMustBeConfirmedWithTheName(t *testing.T) {
	tier.Quick(t)
	for name, tt := range map[string]struct {
		typed string
		code  int
		want  string
	}{
		"the name":    {"n1\n", cli.ExitOK, `POST /v1/failover {"to":"n2","force":true,"accept_loss":"n1"}`},
		"another one": {"yes\n", cli.ExitUsage, ""},
		"nothing":     {"", cli.ExitUsage, ""},
	} {
		t.Run(name, func(t *testing.T) {
			f := startFake(t)
			code, _, stderr := runHelios(t.Context(), tt.typed, "failover", "--force", "n2")
			if got := f.orders(); code != tt.code || got != tt.want {
				t.Errorf("exit code %d, %q; the companion got %q, want %d and %q", code, stderr, got, tt.code, tt.want)
			}
			if want := "Commits that only n1 has will be lost, even acknowledged ones.\nType n1 to continue: "; !strings.HasPrefix(stderr, want) {
				t.Errorf("stderr %q, want %q", stderr, want)
			}
		})
	}
}

func TestTokenIsSentWithOrders(t *testing.T) {
	tier.Quick(t)
	f := startFake(t)
	file := must.TempFile(t, "token", "secret\n")
	if code, _, stderr := runHelios(t.Context(), "", "pause", "--token_file", file); code != cli.ExitOK || f.token != "Bearer secret" {
		t.Errorf("exit code %d, %q, with %q, want Bearer secret", code, stderr, f.token)
	}
}

func TestWatchPrintsChanges(t *testing.T) {
	tier.Quick(t)
	startFake(t)
	for name, tt := range map[string]struct {
		args  string
		lines int
		want  []string
	}{
		"for people": {"watch", 8, []string{
			"epoch 4 ready, timeline 3, n1 takes writes", "n1: primary, up, at 0/5000", "n2: replica, up, lag 12ms", "w1: witness, up",
			"epoch 5 fenced, timeline 3, no node takes writes, drivers delay writes", "warning: epoch 5 has nobody who could take over", "n1: unknown, down: the connection broke", "w1: is no longer a member",
		}},
		"for programs": {"watch --json", 2, []string{`"phase":"ready"`, `"phase":"fenced"`}},
	} {
		t.Run(name, func(t *testing.T) {
			out := &lineWaiter{lines: tt.lines, full: make(chan struct{})}
			done := make(chan int)
			ctx := t.Context()
			go func() {
				done <- cli.Run(ctx, commands(), strings.Fields(tt.args), cli.Streams{In: strings.NewReader(""), Out: out, Err: io.Discard})
			}()
			select {
			case <-out.full:
			case <-time.After(10 * time.Second):
				t.Fatalf("after 10s the output is %q", out.text())
			}
			for i, line := range strings.Split(strings.TrimSpace(out.text()), "\n") {
				if i >= len(tt.want) || !strings.Contains(line, tt.want[i]) {
					t.Errorf("line %d is %q, want %q", i, line, tt.want)
				}
			}
		})
	}
}

// A lineWaiter keeps the text that is written to it. It closes the channel full when the text has
// enough lines.
type lineWaiter struct {
	lines int
	full  chan struct{}

	mu    sync.Mutex
	b     strings.Builder // guarded by mu
	count int             // guarded by mu
}

func (l *lineWaiter) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	before := l.count
	l.count += strings.Count(string(p), "\n")
	if before < l.lines && l.count >= l.lines {
		close(l.full)
	}
	return l.b.Write(p)
}

func (l *lineWaiter) text() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.String()
}

func TestOutputOfCompanionCommands(t *testing.T) {
	tier.Quick(t)
	t.Setenv("HELIOS_PG_BIN", "") // a path in this variable would widen a column
	for args, want := range map[string][]string{
		"topology": {
			"n1  primary  up  postgres db1:5432  companion companion-of-n1\n",
			"└─ n2  replica  up  postgres db2:5432  companion companion-of-n2  leader  priority 5; zone eu1a\n",
			"·  w1  witness  up  companion companion-of-w1\n", "3 vote (n1, n2, w1), 2 are needed\n",
		},
		"lag":           {"REPLICA  LAG   BEHIND  TREND   1 MIN P50/P95/P99  10 MIN          1 H\nn2       12ms  4096 B  +3ms/s  10ms/15ms/1.5s     11ms/16ms/2.0s  -\n"},
		"lag --json":    {`"lag_ms": 12,`},
		"history":       {"failover    n2    n1  3   12      3      20    4      80       119    n2 is dead\n", "switchover  n1    -   -   0       0      0     0      0        0      by order; aborted: it did not stop\n", "upgrade     n1    n1"},
		"replicas list": {"n2      companion-of-n2  db2:5432  yes    yes        yes   5         eu1a\n", "w1      companion-of-w1  -         yes    no         no    0         -\n"},
		"settings show": {"lease             2s     2s           how long a primary"},
		"replicas add n4 --pgdata /data/n4 --host db4":     {"helios server --name n4 --pgdata /data/n4 --listen 0.0.0.0:7101 --advertise db4:7101 --peers companion-of-n1,companion-of-n2,companion-of-w1\n"},
		"replicas add w2 --witness":                        {"helios server --name w2 --witness --state /var/lib/helios/w2 --peers companion-of-n1,companion-of-n2,companion-of-w1\n"},
		"status --json":                                    {`"system_id": "7301"`},
		"config --name n1 --pgdata /x --listen [::1]:7101": {"advertise = [::1]:7101         # derived from other settings\n"},
	} {
		t.Run(args, func(t *testing.T) {
			f := startFake(t)
			code, out, stderr := runHelios(t.Context(), "", strings.Fields(args)...)
			out = f.named(out)
			if code != cli.ExitOK {
				t.Fatalf("helios %s: exit code %d, %q", args, code, stderr)
			}
			for _, text := range want {
				if !strings.Contains(out, text) {
					t.Errorf("helios %s printed\n%s\nwant\n%s", args, out, text)
				}
			}
		})
	}
}
