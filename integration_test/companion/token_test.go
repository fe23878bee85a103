package companion_test

import (
	"net/http"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/heliosdb/helios/failover/consensus"
	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/companion/pgctl"
	"github.com/heliosdb/helios/internal/lab/companions"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
	"github.com/heliosdb/helios/server/client"
)

// tokenFile returns a file with a token that PostgreSQL's user can read.
func tokenFile(t testing.TB, secret string) string {
	t.Helper()
	file := filepath.Join(harness.TempDirOfServers(t), "token")
	pgtest.OK(t, pgctl.WriteFile(file, secret))
	return file
}

// openToAll returns the calls between companions that a companion does not refuse without the token.
// The calls have no valid body, so they change nothing even then.
func openToAll(t testing.TB, n *companions.Node) (open []string) {
	t.Helper()
	caller := &http.Client{Transport: &http.Transport{DisableKeepAlives: true}}
	for call := range strings.FieldsSeq("report assign seal prepare stop promote observe join order reinit known password hello park") {
		method := http.MethodPost
		if call == "park" {
			method = http.MethodGet
		}
		req, err := http.NewRequestWithContext(pgtest.Context(t), method, "http://"+n.Companion+"/peer/"+call, nil)
		pgtest.OK(t, err)
		res, err := caller.Do(req)
		pgtest.OK(t, err)
		res.Body.Close()
		if res.StatusCode != http.StatusUnauthorized {
			open = append(open, call)
		}
	}
	conn, err := n.Dial(pgtest.Context(t), "tcp", n.Companion)
	pgtest.OK(t, err)
	defer conn.Close()
	pgtest.OK(t, conn.SetDeadline(time.Now().Add(harness.AwaitLimit)))
	conn.Write([]byte{consensus.StreamMagic, 0, 0, 0, 0, 0, 0, 0, 0, 1, '-'}) // a greeting for no node
	if got, _ := conn.Read(make([]byte, 1)); got > 0 {
		open = append(open, "Raft")
	}
	return open
}

func TestEveryCallBetweenCompanionsNeedsTheToken(t *testing.T) {
	tier.CI(t)
	file := tokenFile(t, "first")
	c := startCompanions(t, companions.Options{Nodes: 2, Flags: []string{"--token_file=" + file}})
	if c.Nodes[0].TLS() != nil {
		t.Skip("certificates identify the companions")
	}
	for _, n := range c.Nodes {
		if open := openToAll(t, n); len(open) > 0 {
			t.Errorf("%s accepts %v without the token", n.Name, open)
		}
	}

	// The token is replaced, and only one companion is restarted.
	pgtest.OK(t, pgctl.WriteFile(file, "second"))
	pgtest.OK(t, c.Nodes[1].StopCompanion())
	pgtest.OK(t, c.Nodes[1].Start())
	awaitBulletin(t, c, "both nodes are healthy with the new token", companions.Healthy(2))
}

// A companion that does not lead gets its bulletins through the API of the leader.
func TestBulletinsReachEveryCompanionIfQueriesNeedAToken(t *testing.T) {
	tier.Nightly(t)
	c := startCompanions(t, companions.Options{Nodes: 1, Witness: true})
	file := tokenFile(t, "reader")
	for _, n := range c.Nodes {
		pgtest.OK(t, n.StopCompanion())
		n.Flags = append(n.Flags, "--read_token_file="+file)
	}
	onEach(t, c.Nodes, (*companions.Node).Start)
	for _, n := range c.Nodes {
		asked, err := client.New([]string{n.Companion}, client.Options{TLS: n.TLS(), Token: "reader"})
		pgtest.OK(t, err)
		defer asked.Close()
		harness.Await(t, n.Name+" to have a bulletin with a primary", func() bool {
			o, err := asked.Cluster(pgtest.Context(t))
			return err == nil && o.Bulletin != nil && o.Bulletin.Primary != ""
		})
	}
}
