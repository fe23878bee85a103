package membership

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/heliosdb/helios/internal/companion/disk"
	"github.com/heliosdb/helios/internal/durable"
	"github.com/heliosdb/helios/server/api"
)

// A founding is one companion's part in the choice of the founder: the one of several peers that
// creates their cluster. Each peer looks at the hellos of all others, and backs the offer of the peer
// that [chooseFounder] returns. A peer whose offer more than half of the peers back is the founder.
//
// There cannot be two founders, because two majorities have a peer in common. That peer backs one
// offer at a time, also across a restart, until it has seen that the offer was withdrawn. A founder
// never withdraws its offer, and a withdrawn offer is never made again.
type founding struct {
	began   time.Time
	file    string      // stores backing; "" for none
	refused atomic.Bool // a companion has called without the right token

	mu      sync.Mutex
	ballot  uint64 // this companion's own offer; 0 for none
	backing backing
}

// A backing is the offer of another peer that a companion supports.
type backing struct {
	Addr   string `json:"addr"`
	Ballot uint64 `json:"ballot"`
}

func newFounding(stateDir string) *founding {
	f := &founding{began: time.Now()}
	if stateDir != "" {
		f.file = filepath.Join(stateDir, "founder.json")
		if text, err := os.ReadFile(f.file); err == nil {
			json.Unmarshal(text, &f.backing) //nolint:errcheck // the file is replaced atomically
		}
	}
	return f
}

// ballots returns this companion's own offer, and the offer that it backs.
func (f *founding) ballots() (own, backs uint64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.ballot, cmp.Or(f.ballot, f.backing.Ballot)
}

// forget removes the stored backing of a companion that has become a member.
func (f *founding) forget() {
	disk.RemoveFile(f.file) //nolint:errcheck // a member does not use the file
}

// step takes the answers of the other peers, none of which belongs to a cluster. It returns nil if
// this companion is the founder, and otherwise what it waits for.
func (f *founding) step(self Hello, answers []Answer) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if i := slices.IndexFunc(answers, func(a Answer) bool { return a.Addr == f.backing.Addr }); i >= 0 {
		switch a := answers[i]; {
		case a.Err != nil:
			return fmt.Errorf("the companion at %s may have created the cluster, and does not answer; start it, or remove %s if it is lost for good", a.Addr, f.file)
		case a.Ballot == f.backing.Ballot:
			return fmt.Errorf("%s creates the cluster", a.Self.Name)
		}
	}
	founder, err := chooseFounder(Answer{Hello: self}, answers)
	if err != nil || founder.Run != self.Run {
		f.ballot = 0
		return errors.Join(f.back(backing{founder.Addr, founder.Ballot}), cmp.Or(err, fmt.Errorf("%s creates the cluster", founder.Self.Name)))
	}
	if err := f.back(backing{}); err != nil {
		return err
	}
	f.ballot = cmp.Or(f.ballot, rand.Uint64()|1)
	backers := map[string]bool{self.Self.Name: true}
	for _, a := range answers {
		if a.Backs == f.ballot {
			backers[a.Self.Name] = true
		}
	}
	if len(backers) <= (len(answers)+1)/2 {
		return errors.New("this companion creates the cluster when more than half of the peers agree")
	}
	return nil
}

// back stores which offer this companion supports. A backing without a ballot means none.
func (f *founding) back(b backing) error {
	if b.Ballot == 0 {
		b = backing{}
	}
	if b != f.backing && f.file != "" {
		text, err := json.Marshal(b)
		if err = errors.Join(err, durable.Replace(f.file, text, 0o600)); err != nil {
			return err
		}
	}
	f.backing = b
	return nil
}

// chooseFounder returns the peer that should create the cluster, or why none may. All peers must
// answer, because the last one may have the data. A server that exists is never passed over for a new one.
func chooseFounder(self Answer, others []Answer) (Answer, error) {
	var present, withData, occupied, candidates []Answer
	var missing []string
	for _, a := range append([]Answer{self}, others...) {
		refusal, refuses := errors.AsType[*api.Error](a.Err)
		switch {
		case refuses:
			return Answer{}, fmt.Errorf("the companion at %s may belong to a cluster, and refuses this one: %w", a.Addr, refusal)
		case a.Err != nil:
			missing = append(missing, a.Err.Error())
			continue
		case a.Alone:
			return Answer{}, fmt.Errorf("%s has no peers, and creates a cluster by itself", a.Self.Name)
		case slices.ContainsFunc(present, func(b Answer) bool { return b.Self.Name == a.Self.Name }):
			return Answer{}, fmt.Errorf("two peers have the name %s; give every companion a different name, and list it once", a.Self.Name)
		case a.HasData:
			withData = append(withData, a)
		case a.Occupied:
			occupied = append(occupied, a)
		case a.Peers && !a.Self.Witness && !a.Self.NonVoter:
			candidates = append(candidates, a)
		}
		present = append(present, a)
	}
	switch {
	case len(missing) > 0:
		return Answer{}, fmt.Errorf("a new cluster needs all peers, since any of them may have data; start them, or list only the others in peers: %s", strings.Join(missing, "; "))
	case len(withData) > 0:
		return onlyPrimary(withData)
	case len(occupied) > 0:
		return Answer{}, fmt.Errorf("pgdata of %s is not empty, but no server can be read there; if it is a backup, put PG_VERSION directly "+
			"into pgdata and give all files to the user of PostgreSQL; otherwise move the files away", namesOf(occupied))
	case len(candidates) == 0:
		return Answer{}, errors.New("no peer that answers can have the first primary; start a companion with pgdata and peers, and without nonvoter")
	}
	return slices.MinFunc(candidates, compareFounders), nil
}

// onlyPrimary returns the peer whose existing server becomes the first primary.
func onlyPrimary(withData []Answer) (Answer, error) {
	primaries := slices.DeleteFunc(slices.Clone(withData), func(a Answer) bool { return a.Replica })
	if len(withData) == 1 && withData[0].Backup { // beside other data, the backup of a replica is a replica
		primaries = withData
	}
	switch {
	case len(primaries) == 0:
		return Answer{}, fmt.Errorf("only replicas have data (%s); start the companion of their primary, or promote the replica with the most WAL", namesOf(withData))
	case len(primaries) > 1:
		return Answer{}, fmt.Errorf("several peers have the data of a primary (%s); move all data directories away except the one to keep", namesOf(primaries))
	case !primaries[0].Peers:
		return Answer{}, fmt.Errorf("%s has the data, but join keeps it from creating a cluster; give it peers instead", primaries[0].Self.Name)
	}
	return primaries[0], nil
}

// compareFounders orders peers without data: candidates first, then by priority, then by name.
func compareFounders(a, b Answer) int {
	rank := func(a Answer) int {
		if a.Self.NoCandidate {
			return -1
		}
		return a.Self.Priority
	}
	return cmp.Or(cmp.Compare(rank(b), rank(a)), strings.Compare(a.Self.Name, b.Self.Name))
}

func namesOf(answers []Answer) string {
	var names []string
	for _, a := range answers {
		names = append(names, a.Self.Name)
	}
	slices.Sort(names)
	return strings.Join(names, ", ")
}
