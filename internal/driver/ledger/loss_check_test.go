package ledger_test

import (
	"context"
	"testing"
	"time"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/internal/testkit/stage"
	"github.com/heliosdb/helios/topology"
)

func lossless(b *topology.Bulletin) { b.KeptSince = 1 }

// The positions of the last writes are unknown, and that of a session is after the switch point. Only companions
// can tell that nothing acknowledged is missing.
func TestNoLossIsReportedIfCompanionsKnowThatThereIsNone(t *testing.T) {
	for name, tt := range map[string]struct {
		params string
		alter  func(*topology.Bulletin)
		delay  time.Duration // of the bulletin, after the promotion
		want   error
	}{
		"lossless":                     {stage.Rare, lossless, 0, nil},
		"a late bulletin":              {stage.Rare, lossless, time.Second, nil},
		"a bulletin that is too late":  {stage.Rare, lossless, 8 * time.Second, helios.ErrWriteLost},
		"companions do not know":       {stage.Rare, func(*topology.Bulletin) {}, 0, helios.ErrWriteLost},
		"only a later one is lossless": {stage.Rare, func(b *topology.Bulletin) { b.KeptSince = 2 }, 0, helios.ErrWriteLost},
		"commits do not wait":          {"synchronous_commit=local", lossless, 0, helios.ErrWriteLost},
	} {
		t.Run(name, func(t *testing.T) {
			stage.Confer(t, 2, tt.params, func(c *stage.Council) {
				own := helios.WithSession(c.Context(), helios.NewSession())
				c.Node(2).StopReplay()
				c.Exec(own, c.DB, stage.Insert)
				burst(c.Stage, 3)
				c.Node(1).Kill()
				c.Promote(c.Node(2))
				defer stage.Later(tt.delay, func() { c.Say(2, "ready", 2, tt.alter) })()
				c.Look()
				for _, ctx := range []context.Context{own, c.Context()} {
					c.WantError("the first read", c.DB.QueryRowContext(ctx, stage.Where).Scan(new(string)), tt.want)
				}
			})
		})
	}
}

func TestReadsUseAReplicaThatHasAllAcknowledgedWritesDuringAPromotion(t *testing.T) {
	stage.Confer(t, 3, stage.Rare, func(c *stage.Council) {
		burst(c.Stage, 3)
		c.Node(1).Kill()
		c.Say(2, "elected", 0, func(b *topology.Bulletin) { b.Acknowledged = c.Node(2).Position().LSN })
		c.Look()
		c.ReadNode(c.Context(), c.DB)
	})
}

func TestReadsThroughAnotherHandleWaitForWritesOfUnknownPosition(t *testing.T) {
	stage.Play(t, 3, "", func(s *stage.Stage) {
		reader := s.DB
		defer reader.Close()
		s.ReadNode(s.Context(), reader)
		s.OpenDB("")
		s.Exec(s.Context(), s.DB, stage.Insert)
		s.Pass(time.Second)
		s.Node(1).SetLatency(0)
		s.Exec(s.Context(), s.DB, stage.Insert)
		s.Node(2).StopReplay()
		s.Exec(s.Context(), s.DB, stage.Insert) // does not ask for its position
		want := int64(s.Node(1).Position().LSN)
		s.Node(1).Kill()
		defer stage.Later(3*time.Second, func() { s.Promote(s.Node(3)) })()
		s.Pass(2 * time.Second)
		for range 10 {
			if got := stage.One[int64](s, s.Context(), reader, stage.Visible); got < want {
				s.Fatalf("a read sees the WAL up to %d, want %d", got, want)
			}
		}
	})
}
