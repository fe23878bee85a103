package nodes_test

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/internal/testkit/memnet"
	"github.com/heliosdb/helios/internal/testkit/pgfake"
	"github.com/heliosdb/helios/internal/testkit/stage"
)

// A fakePatroni lists hosts. A host with ! at its end has the tag noloadbalance. Without hosts, it fails.
type fakePatroni struct {
	hosts    atomic.Value // string; separated by spaces
	systemID atomic.Uint64
	members  atomic.Pointer[string] // if it is not nil: the members as JSON
}

func (p *fakePatroni) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	var members []string
	for host := range strings.FieldsSeq(p.hosts.Load().(string)) {
		host, tagged := strings.CutSuffix(host, "!")
		members = append(members, fmt.Sprintf(`{"host":%q,"port":5432,"role":"leader","tags":{"noloadbalance":%t}}`, host, tagged))
	}
	if text := p.members.Load(); text != nil {
		members = []string{*text}
	}
	switch {
	case members == nil:
		w.WriteHeader(http.StatusServiceUnavailable)
	case r.URL.Path == "/cluster":
		fmt.Fprintf(w, `{"members":[%s]}`, strings.Join(members, ","))
	default:
		fmt.Fprintf(w, `{"database_system_identifier":"%d"}`, p.systemID.Load())
	}
}

// playPatroni is like stage.Play, with three nodes. The DSN names only host. The name alias leads to n2.
func playPatroni(t *testing.T, host, listed string, otherCluster bool, f func(s *stage.Stage, p *fakePatroni)) {
	synctest.Test(t, func(t *testing.T) {
		s, p, network := &stage.Stage{T: t, Cluster: pgfake.NewCluster(3), Hosts: []string{host}}, new(fakePatroni), memnet.New()
		s.Latency = stage.Trip
		defer s.Cluster.Close()
		s.AnswerProbes()
		s.AnswerReads()
		p.hosts.Store(listed)
		if p.systemID.Store(s.SystemID); otherCluster {
			p.systemID.Add(1)
		}
		server := &http.Server{Handler: p}
		go server.Serve(network.Listen("api:8008"))
		defer server.Close()
		s.OpenDB("patroni=gone:8008,api:8008", helios.WithDialFunc(func(ctx context.Context, kind, addr string) (net.Conn, error) {
			if strings.HasSuffix(addr, ":8008") {
				return network.DialContext(ctx, kind, addr)
			}
			return s.Dial(ctx, kind, strings.Replace(addr, "alias", "n2", 1))
		}))
		defer s.CloseDB()
		s.Pass(time.Second)
		f(s, p)
	})
}

// wantListed checks the names of the nodes, without ports and in the order of Status.
func wantListed(s *stage.Stage, want string) {
	s.Helper()
	var names []string
	for _, n := range s.Driver.Status().Nodes {
		names = append(names, strings.TrimSuffix(n.Name, ":5432"))
	}
	if got := strings.Join(names, " "); got != want {
		s.Errorf("the nodes are %s, want %s", got, want)
	}
}

// wantReadsOn checks that one node answers many reads.
func wantReadsOn(s *stage.Stage, want string) {
	s.Helper()
	for range 20 {
		if got := s.ReadNode(s.Context(), s.DB); got != want {
			s.Fatalf("%s has answered a read, want %s; %+v", got, want, s.Driver.Status())
		}
	}
}

const patroniPause = 6 * time.Second

func TestPatroniAddsAndRemovesMembers(t *testing.T) {
	playPatroni(t, "n2", "n1 n2 n3", false, func(s *stage.Stage, p *fakePatroni) {
		wantListed(s, "n2 n1 n3")
		s.Exec(s.Context(), s.DB, "UPDATE t SET a = 1")
		s.WantExecuted("UPDATE t SET a = 1", "n1") // although all members claim to be the leader
		p.hosts.Store("")
		s.Pass(patroniPause)
		wantListed(s, "n2 n1 n3")
		if m := s.Driver.Status().Members; !strings.Contains(m.Reason, "status 503") {
			s.Errorf("Members = %+v, want the failure", m)
		}
		p.hosts.Store("bad/host")
		s.Pass(patroniPause)
		wantListed(s, "n2 n1") // the host of the DSN and the primary stay
		if m := s.Driver.Status().Members; !strings.Contains(m.Reason, `member "bad/host:5432" is not used`) {
			s.Errorf("Members = %+v, want the reason", m)
		}
	})
}

func TestNoLoadBalanceKeepsReadsAway(t *testing.T) {
	for host, nodes := range map[string]string{"n2": "n2 n1 n3", "alias": "alias n1 n3", "n1": "n1 n2 n3"} {
		playPatroni(t, host, "n1 n2! n3", false, func(s *stage.Stage, p *fakePatroni) {
			wantListed(s, nodes)
			wantReadsOn(s, "n3")
			p.hosts.Store("n1 n2 n3!")
			s.Pass(patroniPause)
			wantReadsOn(s, "n2")
			wantListed(s, nodes)
		})
	}
}

func TestThePatroniOfAnotherClusterIsIgnored(t *testing.T) {
	playPatroni(t, "n1", "n2 n3", true, func(s *stage.Stage, _ *fakePatroni) {
		wantListed(s, "n1")
		if m := s.Driver.Status().Members; !strings.Contains(m.Reason, "another cluster") {
			s.Errorf("Members = %+v, want the reason", m)
		}
	})
}

// The driver has never reached the new primary, so only Patroni can tell that there is one.
func TestAPrimaryBelowTheTimelineThatPatroniListsIsRefused(t *testing.T) {
	const old = `{"host":"n1","role":"replica","timeline":1},`
	playPatroni(t, "n1", "n1", false, func(s *stage.Stage, p *fakePatroni) {
		for _, step := range []struct {
			members string
			want    error
		}{
			{old + `{"host":"far","role":"leader","timeline":2}`, helios.ErrNoPrimary},
			{`{"host":"n1","role":"leader","timeline":1},{"host":"far","role":"replica","timeline":2}`, nil},
			{old + `{"host":"far","role":"replica","timeline":2}`, helios.ErrNoPrimary},
		} {
			p.members.Store(&step.members)
			s.Pass(10 * time.Second)
			_, err := s.DB.ExecContext(s.Context(), stage.Insert)
			s.WantError("a write with the members "+step.members, err, step.want)
		}
	})
}
