package demo

import (
	"fmt"
	"io"
	"maps"
	"os"
	"slices"
	"strings"
	"sync"
	"text/tabwriter"
	"time"

	"github.com/heliosdb/helios/cmd/helios/internal/cli"
)

// figures are the counts of a demo while it runs.
type figures struct {
	Reads       uint64            `json:"reads"`         // answered and checked
	ReadsByNode map[string]uint64 `json:"reads_by_node"` // counted by the driver
	Writes      uint64            `json:"writes"`        // acknowledged
	Stale       uint64            `json:"stale_reads"`
	Errors      uint64            `json:"errors"`
	Unknown     uint64            `json:"outcome_unknown"` // writes that returned ErrOutcomeUnknown
}

// Summary is the result of a demo. The companions report the durations of a failover's
// steps; without companions they are 0.
type Summary struct {
	figures

	Failovers  uint64  `json:"failovers"`         // number of primaries after the first one
	Lost       uint64  `json:"lost_writes"`       // acknowledged writes missing on the last primary
	Told       uint64  `json:"told_lost"`         // how often the driver reported a possible loss to a session
	DualAcks   uint64  `json:"dual_primary_acks"` // see termRecorder.dualAcks
	GapMS      float64 `json:"write_gap_ms"`      // longest time between two acknowledged writes
	DetectMS   float64 `json:"detect_ms"`         // from the last report of the old primary to the decision to replace it
	FenceMS    float64 `json:"fence_ms"`
	SealMS     float64 `json:"seal_ms"`
	ElectMS    float64 `json:"elect_ms"`
	PromoteMS  float64 `json:"promote_ms"`  // from the election until the new primary accepted writes
	PromotedMS float64 `json:"promoted_ms"` // from the fault until the new primary acknowledged a client's write
	RejoinMS   float64 `json:"rejoin_ms"`   // from the repair until the old primary was a replica

	OutsideAcks uint64 `json:"outside_acks"` // writes acknowledged to the outsider
	OutsideLost uint64 `json:"outside_lost_writes"`

	ReadsOnPrimary uint64   `json:"reads_on_primary"` // the part of Reads that a primary answered
	Retries        uint64   `json:"retries"`          // statements that the driver has repeated
	Primaries      []string `json:"primaries"`        // names of the first and the last primary
	DurationMS     float64  `json:"duration_ms"`
	FirstErrors    []string `json:"first_errors,omitempty"`

	mayLose      bool   // true if the last writes before the fault may be lost
	lostEarly    uint64 // lost writes that were acknowledged more than lateAcks before the fault
	oldReads     uint64 // reads that the old primary answered until it failed
	replicaReads uint64 // reads that the new primary had answered as a replica
}

// verdict returns an error with the broken guarantees; nil if there are none.
func (s *Summary) verdict() error {
	lost := s.Lost + s.OutsideLost
	if s.mayLose {
		lost = s.lostEarly
	}
	if s.Stale+lost+s.DualAcks+s.Errors == 0 {
		return nil
	}
	return fmt.Errorf("%d stale reads, %d lost writes, %d writes acknowledged by an old primary, %d errors; want none",
		s.Stale, lost, s.DualAcks, s.Errors)
}

// write writes the summary as text or as JSON.
func (s *Summary) write(w io.Writer, asJSON bool) error {
	if asJSON {
		return cli.WriteJSON(w, s)
	}
	table := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	fmt.Fprintf(table, "\nreads\t%d\t%s; %d of them by the primary\n", s.Reads, byNode(s.ReadsByNode), s.ReadsOnPrimary)
	fmt.Fprintf(table, "writes\t%d\tacknowledged\n", s.Writes)
	fmt.Fprintf(table, "stale reads\t%d\tsessions that missed their own writes\n", s.Stale)
	fmt.Fprintf(table, "lost writes\t%d\tacknowledged, but missing on %s\n", s.Lost, s.Primaries[1])
	if s.OutsideAcks > 0 {
		fmt.Fprintf(table, "dual acks\t%d\tacknowledged by the old primary after the new one\n", s.DualAcks)
		fmt.Fprintf(table, "outsider\t%d\tacknowledged directly by %s, without the driver; %d of them lost\n", s.OutsideAcks, s.Primaries[0], s.OutsideLost)
	}
	fmt.Fprintf(table, "errors\t%d\t%s\n", s.Errors, strings.Join(s.FirstErrors, "; "))
	fmt.Fprintf(table, "unknown\t%d\tin progress at the fault: checked, and repeated if missing\n", s.Unknown)
	fmt.Fprintf(table, "write gap\t%.0f ms\tlongest time without an acknowledged write; %s took writes after %.0f ms\n", s.GapMS, s.Primaries[1], s.PromotedMS)
	if err := table.Flush(); err != nil {
		return err
	}
	_, err := fmt.Fprint(w, s.explanation())
	return err
}

// explanation explains the result.
func (s *Summary) explanation() string {
	switch {
	case s.OutsideAcks == 0:
		return "\nThe replicas had received every acknowledged write when the primary crashed. If an\nasynchronous replica lags, the last writes are lost, with any driver.\n"
	case s.mayLose:
		return fmt.Sprintf("\nReplication was asynchronous, so the last commits before a fault may be lost. The\ndriver reported this to their sessions %d times. With --semisync no commit may be lost.\n", s.Told)
	case s.Told > s.Lost:
		return fmt.Sprintf("\nThe driver reported a possible loss %d times (ErrWriteLost), because it knows only an\nupper bound of a write's WAL position.\n", s.Told)
	}
	return ""
}

// byNode formats counts, such as "n1 5, n2 7".
func byNode(counts map[string]uint64) string {
	parts := make([]string, 0, len(counts))
	for _, name := range slices.Sorted(maps.Keys(counts)) {
		parts = append(parts, fmt.Sprintf("%s %d", name, counts[name]))
	}
	return strings.Join(parts, ", ")
}

// line returns the figures on one line that fits into 80 columns.
func (f *figures) line(after time.Duration) string {
	return fmt.Sprintf("%5.1fs  reads %s  writes %d  stale %d  errors %d",
		after.Seconds(), byNode(f.ReadsByNode), f.Writes, f.Stale, f.Errors)
}

// screen shows the progress: permanent lines, and below them a line that is updated. If
// lines cannot be overwritten, it writes the figures once per second.
type screen struct {
	silent bool
	live   bool // true if lines can be overwritten
	every  time.Duration
	broken func() // called if out cannot be written to; may be nil

	mu  sync.Mutex
	out io.Writer // guarded by mu

	ending  chan struct{} // closed by finish; nil unless figures are shown
	running sync.WaitGroup
}

// newScreen returns a screen that writes to out. If silent is true, the screen writes nothing.
func newScreen(out io.Writer, silent bool) *screen {
	s := &screen{out: out, silent: silent, every: time.Second}
	if file, ok := out.(*os.File); ok && cli.IsTerminal(file) {
		s.live, s.every = true, 200*time.Millisecond
	}
	return s
}

// eraseLine moves to the start of the line and clears it.
const eraseLine = "\r\x1b[K"

// say writes a permanent line.
func (s *screen) say(format string, args ...any) { s.write(fmt.Sprintf(format, args...) + "\n") }

// write clears the line that is updated, and prints text in its place.
func (s *screen) write(text string) {
	if s.silent {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.live {
		text = eraseLine + text
	}
	if _, err := fmt.Fprint(s.out, text); err != nil && s.broken != nil {
		s.broken()
	}
}

// begin shows the figures until finish is called.
func (s *screen) begin(current func() figures) {
	s.ending = make(chan struct{})
	s.running.Go(func() { s.refresh(current, time.Now()) })
}

// refresh updates the figures periodically.
func (s *screen) refresh(current func() figures, began time.Time) {
	tick := time.NewTicker(s.every)
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
		case <-s.ending:
			return
		}
		f := current()
		line := f.line(time.Since(began))
		if !s.live {
			line += "\n"
		}
		s.write(line)
	}
}

// finish ends the display of figures, and clears its line. It may be called more than
// once.
func (s *screen) finish() {
	if s.ending == nil {
		return
	}
	close(s.ending)
	s.running.Wait()
	s.ending = nil
	if s.live {
		s.write("")
	}
}
