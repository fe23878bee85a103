package server

import (
	"context"
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/heliosdb/helios/internal/companion/disk"
	"github.com/heliosdb/helios/internal/durable"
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

// stopsFile is the file in the state directory with the announcements that the companion has got since its start.
const stopsFile = "stops.json"

// announcedStops remembers which companions have announced their stop. The zero value is ready for use,
// also by several goroutines.
type announcedStops struct {
	file string // stores at for [Withdraw]; "" for none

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
	if a.file == "" {
		return empty{}, nil
	}
	text, err := json.Marshal(a.at)
	return empty{}, errors.Join(err, durable.Replace(a.file, text, 0o600))
}

// storeIn makes a store the announcements in a state directory. It removes those of the last run, because
// their companions may have returned since. Call it before the other methods.
func (a *announcedStops) storeIn(stateDir string) error {
	a.file = filepath.Join(stateDir, stopsFile)
	return disk.IgnoreGone(disk.RemoveFile(a.file))
}

// storedStops returns when companions have announced their stop to the last run of this one, by name.
func storedStops(stateDir string) (at map[string]time.Time) {
	if text, err := os.ReadFile(filepath.Join(stateDir, stopsFile)); err != nil || json.Unmarshal(text, &at) != nil {
		return nil
	}
	return at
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
