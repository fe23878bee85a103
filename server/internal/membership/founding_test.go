package membership

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/server/api"
)

// peerLike returns the answer of a peer. what is a list of words that describe it.
func peerLike(name, what string) Answer {
	is := func(word string) bool { return strings.Contains(what, word) }
	a := Answer{Addr: name + ":7101", Hello: Hello{
		Self: failover.Member{Name: name, Witness: is("witness"), NoCandidate: is("nocandidate")}, Run: uint64(name[1]),
		HasData: is("primary") || is("replica"), Replica: is("replica"), Peers: !is("join") && !is("alone"), Alone: is("alone"),
		Occupied: is("files"),
	}}
	switch {
	case is("priority"):
		a.Self.Priority = 1
	case is("away"):
		return Answer{Addr: a.Addr, Err: errors.New("connection refused")}
	case is("refuses"):
		return Answer{Addr: a.Addr, Err: &api.Error{Code: api.CodeUnauthorized, Message: "wrong token"}}
	}
	return a
}

func TestTheFounderIsChosenByWhatThePeersHave(t *testing.T) {
	for name, tt := range map[string]struct {
		peers []string // n1, n2, …
		want  string   // the founder, or a part of the error
	}{
		"all are empty":                  {[]string{"", "", ""}, "n1"},
		"a single peer":                  {[]string{""}, "n1"},
		"a witness is first":             {[]string{"witness", "", ""}, "n2"},
		"nocandidate is last":            {[]string{"nocandidate", "", ""}, "n2"},
		"by priority":                    {[]string{"", "", "priority"}, "n3"},
		"the backup may be late":         {[]string{"away", "", ""}, "needs all peers"},
		"the backup may be misplaced":    {[]string{"", "files", ""}, "pgdata of n2 is not empty"},
		"a server beside other files":    {[]string{"", "files", "primary"}, "n3"},
		"a minority":                     {[]string{"", "away", "away"}, "needs all peers"},
		"half of the peers":              {[]string{"", "", "away", "away"}, "needs all peers"},
		"an existing server":             {[]string{"", "", "primary"}, "n3"},
		"an existing cluster":            {[]string{"replica", "primary", "replica"}, "n2"},
		"data, and a peer is away":       {[]string{"primary", "", "away"}, "needs all peers"},
		"data, and most peers are empty": {[]string{"", "", "", "primary", "away"}, "needs all peers"},
		"only a replica has data":        {[]string{"", "", "replica"}, "only replicas have data (n3)"},
		"two primaries":                  {[]string{"primary", "", "primary"}, "primary (n1, n3)"},
		"the data is on a joining node":  {[]string{"", "", "primary join"}, "n3 has the data"},
		"a peer founds by itself":        {[]string{"", "", "alone"}, "n3 has no peers"},
		"a peer refuses":                 {[]string{"", "", "refuses"}, "wrong token"},
		"only witnesses":                 {[]string{"witness", "witness"}, "no peer that answers"},
	} {
		t.Run(name, func(t *testing.T) {
			var all []Answer
			for i, what := range tt.peers {
				all = append(all, peerLike(fmt.Sprintf("n%d", i+1), what))
			}
			got, err := chooseFounder(all[0], all[1:])
			if got.Self.Name != tt.want && (err == nil || len(tt.want) == 2 || !strings.Contains(err.Error(), tt.want)) {
				t.Errorf("chooseFounder(%q) = %q, %v; want %q", tt.peers, got.Self.Name, err, tt.want)
			}
		})
	}
}

// Peers restart and see changing parts of each other. A founder stays silent for ever or keeps its
// offer, so that the others never learn of its cluster.
func TestThereIsNeverASecondFounder(t *testing.T) {
	founded := 0
	for seed := range uint64(30) {
		synctest.Test(t, func(t *testing.T) {
			random := rand.New(rand.NewPCG(seed, 0))
			dirs, peers := make([]string, 3+seed%3), []*founding{}
			for i := range dirs {
				dirs[i] = t.TempDir()
				peers = append(peers, newFounding(dirs[i]))
			}
			Describe := func(i int) Answer {
				a := peerLike(fmt.Sprintf("n%d", i+1), "")
				a.Ballot, a.Backs = peers[i].ballots()
				return a
			}
			founder, side := -1, random.Uint64()
			for range 200 {
				time.Sleep(time.Second)
				i := random.IntN(len(peers))
				switch {
				case i == founder:
					continue
				case random.IntN(15) == 0:
					side = random.Uint64() * random.Uint64N(2) // often all reach each other
				case random.IntN(15) == 0:
					peers[i] = newFounding(dirs[i])
				}
				var answers []Answer
				for j := range peers {
					if side>>i&1 != side>>j&1 {
						answers = append(answers, peerLike(fmt.Sprintf("n%d", j+1), "away"))
					} else if j != i {
						answers = append(answers, Describe(j))
					}
				}
				if peers[i].step(Describe(i).Hello, answers) != nil {
					continue
				}
				if founder >= 0 {
					t.Fatalf("seed %d: n%d and n%d are both founders", seed, founder+1, i+1)
				}
				founder = i
				founded++
			}
		})
	}
	if founded < 20 {
		t.Errorf("a founder was chosen in %d of 30 runs, want at least 20", founded)
	}
}
