package server

import (
	"context"
	"sync"
	"time"

	"github.com/heliosdb/helios/internal/wait"
	"github.com/heliosdb/helios/server/internal/peer"
)

// A stopCall tells that a companion is about to end, or has started.
type stopCall struct {
	Name  string `json:"name"`
	Stops bool   `json:"stops"`
}

// stopMemory is how long an announced stop counts. The companion may be back without being able to say so.
const stopMemory = time.Minute

// announcedStops remembers which companions have announced their stop. The zero value is ready for use,
// also by several goroutines.
type announcedStops struct {
	mu sync.Mutex
	at map[string]time.Time // by name
}

func (a *announcedStops) handle(_ context.Context, in stopCall) (empty, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.at == nil {
		a.at = map[string]time.Time{}
	}
	if delete(a.at, in.Name); in.Stops {
		a.at[in.Name] = time.Now()
	}
	return empty{}, nil
}

// has reports whether a companion has recently announced its stop, and not its return.
func (a *announcedStops) has(name string) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	at, ok := a.at[name]
	return ok && time.Since(at) < stopMemory
}

// announceStart takes back the announcement of the last stop, as soon as the log names the members.
func (s *Server) announceStart(ctx context.Context) error {
	err := wait.Until(ctx, 100*time.Millisecond, func() (bool, error) { return len(s.log.State().Members) > 0, nil })
	if err == nil {
		s.announce(ctx, false)
	}
	return err
}

// announce tells the other companions that this one stops, or has started.
func (s *Server) announce(ctx context.Context, stops bool) {
	ctx, cancel := context.WithTimeout(ctx, peer.OrderDial)
	defer cancel()
	var telling sync.WaitGroup
	for _, m := range s.log.State().Members {
		if m.Name != s.cfg.Self.Name && !m.Witness {
			telling.Go(func() {
				_ = s.peers.CallMember(ctx, m, peer.PathStops, stopCall{s.cfg.Self.Name, stops}, &empty{}) // older releases do not know the call
			})
		}
	}
	telling.Wait()
}
