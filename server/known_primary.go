package server

import (
	"context"
	"errors"
	"sync"
	"syscall"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/server/agent"
	"github.com/heliosdb/helios/server/internal/peer"
)

// knownPrimary is the primary according to a companion's copy of the log.
type knownPrimary struct {
	Epoch   failover.Epoch `json:"epoch"`
	Primary string         `json:"primary"` // "" if Epoch has no elected primary yet
}

func knownPrimaryOf(s *failover.State) knownPrimary {
	if s.Phase != failover.PhaseElected && s.Phase != failover.PhaseReady {
		return knownPrimary{Epoch: s.Epoch}
	}
	return knownPrimary{Epoch: s.Epoch, Primary: s.Primary}
}

// askKnownPrimary asks all other voting companions at once which primary they know. Each call
// uses a new connection, because an existing one may still hang after a network failure has
// ended. The own log counts as an answer: the leader may reach this companion while this one
// looks for the others at outdated addresses, whose ports are closed.
func askKnownPrimary(ctx context.Context, s *failover.State, self string, callers *peer.Client, stops *announcedStops) agent.Around {
	var seen agent.Around
	note := func(k knownPrimary) {
		if k.Primary != "" && k.Epoch > seen.Epoch {
			seen.Epoch, seen.Primary = k.Epoch, k.Primary
		}
	}
	note(knownPrimaryOf(s))
	var mu sync.Mutex
	var asking sync.WaitGroup
	for _, m := range s.Members {
		if m.NonVoter {
			continue
		}
		seen.Voters++
		if m.Name == self {
			continue
		}
		asking.Go(func() {
			var k knownPrimary
			err := callers.CallMember(ctx, m, peer.PathKnown, empty{}, &k)
			mu.Lock()
			defer mu.Unlock()
			if err != nil { // an answer with an error may come from another program at the address
				seen.Silent++
			}
			if errors.Is(err, syscall.ECONNREFUSED) && stops.has(m.Name) {
				seen.Stopped++
			}
			note(k)
		})
	}
	asking.Wait()
	return seen
}
