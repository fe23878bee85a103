package page

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/server/api"
	"github.com/heliosdb/helios/server/doctor"
	"github.com/heliosdb/helios/topology"
	"github.com/heliosdb/helios/wal"
)

const silentAfter = 3 * time.Second

// healthy returns a cluster whose primary is n1. The first five members vote.
func healthy(nodes int) *api.Overview {
	o := &api.Overview{
		Companion: "n2", Leader: api.Leader{Name: "n2"}, Epoch: 1, Phase: failover.PhaseReady, Primary: "n1",
		Settings: api.SettingsOf(failover.DefaultSettings()),
		Bulletin: &topology.Bulletin{SystemID: 7, Epoch: 1, Phase: "ready", Primary: "n1", Timeline: 1},
	}
	for i := range nodes {
		name := fmt.Sprint("n", i+1)
		o.Members = append(o.Members, failover.Member{Name: name, Companion: name + ":7101", Postgres: name + ":5432", NonVoter: i >= 5})
		o.Bulletin.Nodes = append(o.Bulletin.Nodes, topology.Reported{Name: name, Role: "replica", State: "up", Streaming: true, Timeline: 1, TransactionRate: new(5.0)})
	}
	o.Bulletin.Nodes[0].Role, o.Bulletin.Nodes[0].Streaming = "primary", false
	return o
}

func semisync(k, least int) func(*api.Overview) {
	return func(o *api.Overview) {
		o.Settings.Mode, o.Settings.K, o.Settings.MinReplicas = failover.Semisync, k, least
		o.SyncSet = failover.SyncSet{K: k, Members: []string{"n2", "n3"}}
	}
}

func TestTheVerdictAnswersEachQuestion(t *testing.T) {
	archived := func(a wal.Archive) func(*api.Overview) {
		return func(o *api.Overview) { a.Mode, o.Bulletin.Nodes[0].Archive = "on", &a }
	}
	for _, tt := range []struct {
		name   string
		nodes  int
		change func(*api.Overview)
		want   string
	}{
		{"healthy", 3, func(*api.Overview) {}, "good n1 takes writes; good Survives 1 more failure; neutral A failover could lose"},
		{"five", 5, func(*api.Overview) {}, "Survives 2 more failures"},
		{"only voters count", 9, func(*api.Overview) {}, "Survives 2 more failures"},
		{"two", 2, func(*api.Overview) {}, "warning Survives no further"},
		{"a silent voter", 3, func(o *api.Overview) { o.Bulletin.Nodes[2].State = "unknown" }, "Survives no further"},
		{"a server is down and its companion votes", 3, func(o *api.Overview) { o.Bulletin.Nodes[2].State = "down" }, "Survives 1 more"},
		{"no candidate", 3, func(o *api.Overview) { o.Members[1].NoCandidate, o.Bulletin.Nodes[2].ApplyDelay = true, "1h" }, "Survives no further"},
		{"a remote site without votes is down", 6, func(o *api.Overview) {
			for i := 3; i < 6; i++ {
				o.Members[i].NonVoter, o.Bulletin.Nodes[i].State = true, "unknown"
			}
		}, "Survives no further"},
		{"paused", 3, func(o *api.Overview) { o.Paused = true }, "Survives no failure of the primary"},
		{"semisync", 3, semisync(1, 1), "Survives 1 more failure; good A failover loses no commit"},
		{"semisync needs all replicas", 3, semisync(2, 2), "Survives no further"},
		{"semisync without standbys", 3, func(o *api.Overview) { semisync(1, 0)(o); o.SyncSet.K = 0 }, "warning A failover could lose"},
		{"the primary is down", 3, func(o *api.Overview) { o.Bulletin.Nodes[0].State = "down" }, "bad No write is acknowledged; neutral"},
		{"commits wait", 3, func(o *api.Overview) { o.Bulletin.Nodes[0].Reason = "commits wait" }, "bad No write is acknowledged"},
		{"failover", 3, func(o *api.Overview) { o.Phase, o.Bulletin.Primary = failover.PhaseFenced, "" }, "bad No write is acknowledged"},
		{"upgrade", 3, func(o *api.Overview) { o.Upgrade.Stage, o.Bulletin.Primary = failover.UpgradeConverting, "" }, "bad No write is acknowledged"},
		{"no leader", 3, func(o *api.Overview) { o.Leader = api.Leader{} }, "bad n2 reaches no leader: writes probably wait; warning No failover"},
		{"a gap", 3, archived(wal.Archive{Complete: wal.Position{Timeline: 1, LSN: 9}, Missing: []string{"X"}}), "warning The archive has gaps"},
		{"archiving fails", 3, archived(wal.Archive{Complete: wal.Position{Timeline: 1, LSN: 9}, Problem: "exit 1"}), "warning Archive complete up to 1:0/9"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			o := healthy(tt.nodes)
			tt.change(o)
			v := judge(o, unreported(o.Bulletin), doctor.Review(o, nil, time.Now()), &recorder{}, time.Now())
			var got string
			for _, j := range []judgment{v.Writes, v.Survives, v.Loss, v.Archive} {
				got += fmt.Sprintf("%s %s; ", j.Level, j.Text)
			}
			if !strings.Contains(got, tt.want) {
				t.Errorf("judge = %q, want %q in it", got, tt.want)
			}
		})
	}
}

func TestAClusterIsNamedByItsIdentifierAndItsHosts(t *testing.T) {
	for _, tt := range []struct{ hosts, members, place string }{
		{"127.0.0.1 127.0.0.1", "n1, n2", "127.0.0.1"},
		{"a.staging.example.com b.staging.example.com", "n1, n2", "staging.example.com"},
		{"db.fra.example.com db.iad.example.com", "n1, n2", "example.com"},
		{"10.0.1.5 10.0.2.5 10.0.2.6", "n1, n2, n3", "10.0.1.5"},
		{"10.0.1.5 10.1.1.5", "n1, n2", "10.0.1.5"},
		{"[fd00::1] [fd00::2]", "n1, n2", "fd00::1"},
		{"a.com b.com", "n1, n2", "a.com"},
		{"a b c d e", "n1, n2, n3 and 2 more", "a"},
		{"", "", ""},
	} {
		o := &api.Overview{SystemID: 7412345678901012345}
		for i, host := range strings.Fields(tt.hosts) {
			o.Members = append(o.Members, failover.Member{Name: fmt.Sprint("n", i+1), Companion: host + ":7101"})
		}
		if got, want := nameOf(o), (name{ID: "012345", Members: tt.members, Place: tt.place}); got != want {
			t.Errorf("nameOf(%s) = %+v, want %+v", tt.hosts, got, want)
		}
	}
}

func TestTheRecorderKeepsTheLastHour(t *testing.T) {
	r := recorder{silentAfter: silentAfter}
	b, start := healthy(3).Bulletin, time.Unix(1_000_000, 0)
	at := func(second int) time.Time { return start.Add(time.Duration(second) * time.Second) }
	for second := range 7200 {
		b.Nodes[0].CurrentLSN += 1000
		b.Nodes[1].Lag, b.Nodes[2].Lag = time.Duration(second%5)*time.Millisecond, -1
		arrived := at(second)
		switch {
		case second == 5002: // a failover to a node with less WAL
			b.Epoch, b.Nodes[0].CurrentLSN = 2, b.Nodes[0].CurrentLSN-50_000
		case second >= 6000 && second < 6020:
			arrived = at(5990)
		}
		r.add(b, arrived, at(second))
	}
	steps := r.stepsAfter(0)
	if len(steps) != keptSteps || len(r.stepsAfter(steps[len(steps)-3].End)) != 2 {
		t.Fatalf("the recorder has %d steps, want %d, and two after the third from the end", len(steps), keptSteps)
	}
	for _, s := range steps {
		want := `"wal":1000,"lag":{"n2":4},"tps":{"n1":5,"n2":5,"n3":5}}`
		if s.End > at(6000).Unix() && s.End <= at(6020).Unix() {
			want = fmt.Sprintf(`%d,"lag":{},"tps":{}}`, s.End) // old bulletins leave a gap
		}
		if got, err := json.Marshal(s); err != nil || !strings.HasSuffix(string(got), want) {
			t.Fatalf("step = %s, %v, want it to end with %s", got, err, want)
		}
	}

	b.Nodes[0].Archive = &wal.Archive{Mode: "on", Complete: wal.Position{Timeline: 1, LSN: b.Nodes[0].CurrentLSN - 10_500}}
	if got := archive(b, &r, at(7199)).At; !got.Equal(at(7188)) {
		t.Errorf("the archive is complete up to %v, want %v", got, at(7188))
	}
	r.add(b, at(4000), at(4000))
	if later := r.stepsAfter(at(4000).Unix()); len(later) > 0 {
		t.Errorf("%d steps are in the future after the clock was set back", len(later))
	}
}

// fakeAPI permits everything.
type fakeAPI struct{ o *api.Overview }

func (f fakeAPI) Overview() *api.Overview                     { return new(*f.o) }
func (fakeAPI) Permits(*http.Request) (queries, orders error) { return nil, nil }

func get(p *Page, path string) *httptest.ResponseRecorder {
	w := httptest.NewRecorder()
	p.ServeHTTP(w, httptest.NewRequestWithContext(context.Background(), http.MethodGet, path, nil))
	return w
}

// A companion that is cut off can know a leader and get nothing from it.
func TestAnOldBulletinIsNotShownAsCurrent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o, arrived := healthy(3), time.Now()
		p := New(Config{
			API: fakeAPI{o}, SilentAfter: silentAfter, Bulletin: func() (*topology.Bulletin, time.Time) { return o.Bulletin, arrived },
			Silent: func(context.Context) map[string]error { return map[string]error{"n3": errors.New("no answer")} },
		})
		go p.Run(t.Context())
		if s := p.state(time.Now()); !s.Current || len(s.Findings) > 0 {
			t.Errorf("at first: current is %v, and the findings are %v", s.Current, s.Findings)
		}
		time.Sleep(silentAfter + time.Second)
		if s := p.state(time.Now()); s.Current || s.Verdict.Writes.Level != levelBad || !slices.Equal(s.Silent, []string{"n3"}) {
			t.Errorf("later: current is %v, the verdict is %v, and %v are silent", s.Current, s.Verdict.Writes, s.Silent)
		}
	})
}

func TestEveryAnswerHasThePolicy(t *testing.T) {
	o := healthy(3)
	p := New(Config{API: fakeAPI{o}, SilentAfter: silentAfter, Bulletin: func() (*topology.Bulletin, time.Time) { return o.Bulletin, time.Now() }})
	for path, want := range map[string]int{"/ui/": 200, "/ui/page.js": 200, "/ui/uplot/LICENSE": 200, "/ui/state.json": 200, "/ui/charts.json?after=x": 200, "/ui/page.go": 404} {
		if w := get(p, path); w.Code != want || w.Header().Get("Content-Security-Policy") != policy {
			t.Errorf("GET %s: status %d, policy %q, want status %d", path, w.Code, w.Header().Get("Content-Security-Policy"), want)
		}
	}
}

// An open page asks for the state once a second.
func BenchmarkState(b *testing.B) {
	for _, nodes := range []int{3, 50} {
		o := healthy(nodes)
		p := New(Config{API: fakeAPI{o}, SilentAfter: silentAfter, Bulletin: func() (*topology.Bulletin, time.Time) { return o.Bulletin, time.Now() }})
		b.Run(fmt.Sprint("nodes=", nodes), func(b *testing.B) {
			for b.Loop() {
				get(p, "/ui/state.json")
			}
		})
	}
}
