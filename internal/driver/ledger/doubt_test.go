package ledger_test

import (
	"context"
	"testing"
	"time"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/internal/testkit/pgfake"
	"github.com/heliosdb/helios/internal/testkit/stage"
)

// commitOn commits something on n, as another program would.
func commitOn(n *pgfake.Node) {
	n.SetInsertLSN(n.Position().LSN + 0x100)
	n.Flush()
}

// sessionOn returns a new session whose only read was on the given node.
func sessionOn(s *stage.Stage, node string) context.Context {
	for range 100 {
		if ctx := s.NewSession(); s.ReadNode(ctx, s.DB) == node {
			return ctx
		}
	}
	s.Fatalf("no read has run on %s", node)
	return nil
}

// A standby does not tell the timeline of its position, and follows a new primary before the driver knows of it.
func TestAReadOnAReplicaThatFollowsTheNewPrimaryIsNotLost(t *testing.T) {
	for name, tt := range map[string]struct {
		diverges bool          // whether n3 replays a commit that the new primary lacks
		silence  time.Duration // for which n3 answers no probe
		want     error
	}{
		"the replica has followed":   {},
		"the replica tells it late":  {silence: time.Second},
		"the replica never tells it": {silence: 8 * time.Second, want: helios.ErrWriteLost},
		"the replica has diverged":   {diverges: true, want: helios.ErrWriteLost},
	} {
		t.Run(name, func(t *testing.T) {
			stage.Play(t, 3, stage.Rare, func(s *stage.Stage) {
				s.Warm()
				if tt.diverges {
					s.Node(2).StopReplay()
					commitOn(s.Node(1))
				} else {
					s.Promote(s.Node(2))
					commitOn(s.Node(2))
				}
				ctx := sessionOn(s, "n3")
				if tt.diverges {
					s.Promote(s.Node(2))
				}
				seen := s.Node(3).Position().LSN
				s.Node(1).Kill()
				s.Node(3).Hang()
				defer stage.Later(tt.silence, s.Node(3).Resume)()
				s.NodeSet().ProbeAll()
				s.Pass(5 * stage.Trip)
				var got int64
				s.WantError("the next read", s.DB.QueryRowContext(ctx, stage.Visible).Scan(&got), tt.want)
				if tt.want == nil && got < int64(seen) {
					s.Errorf("the next read sees the WAL up to %d, want %d", got, seen)
				}
			})
		})
	}
}

func TestReadsSeeEarlierWritesAfterAllAddressesHaveMovedToAnotherCluster(t *testing.T) {
	stage.Play(t, 2, "", func(s *stage.Stage) {
		own := s.NewSession()
		s.Node(2).StopReplay()
		s.Exec(own, s.DB, stage.Insert)
		s.Pass(0)
		s.SystemID += 1 << 32
		s.ResetLog() // takes the lock of the cluster, so that later probes read the identifier without a race
		s.Pass(3 * time.Second)
		for _, ctx := range []context.Context{own, s.Context()} {
			if got := s.ReadNode(ctx, s.DB); got != "n1" {
				s.Errorf("a read ran on %s, which lacks the write", got)
			}
		}
		s.Node(2).FollowImmediately()
		s.Pass(3 * time.Second)
		if got := s.ReadNode(s.Context(), s.DB); got != "n2" {
			s.Errorf("a read ran on %s, want the replica that has caught up", got)
		}
	})
}

// An older copy of the data has the same system identifier and timeline, and uses the same positions for other writes.
func TestAReplicaIsNotUsedAfterThePrimaryHasGoneBack(t *testing.T) {
	stage.Play(t, 2, "", func(s *stage.Stage) {
		copied := s.Node(1).Position().LSN
		for range 5 {
			commitOn(s.Node(1))
		}
		s.Pass(2 * time.Second)
		s.Node(2).StopReplay()
		s.Node(1).Kill()
		s.Node(1).SetInsertLSN(copied)
		s.Node(1).Flush()
		s.Node(1).Start()
		for range 10 {
			s.Pass(2 * time.Second)
			s.Exec(s.Context(), s.DB, stage.Insert)
			if got := s.ReadNode(s.Context(), s.DB); got != "n1" {
				s.Fatalf("a read ran on %s, which lacks the write", got)
			}
		}
		s.Node(2).Follow(s.Node(1))
		s.Pass(time.Minute)
		if got := s.ReadNode(s.Context(), s.DB); got != "n2" {
			s.Errorf("a read ran on %s, want the replica that was cloned again", got)
		}
	})
}

func TestReadsWithoutASessionSeeAWriteOfASessionWhosePositionIsUnknown(t *testing.T) {
	for _, params := range []string{"lsn=lazy", "lsn=eager"} {
		t.Run(params, func(t *testing.T) {
			stage.Play(t, 2, params, func(s *stage.Stage) {
				other := s.DB
				defer other.Close()
				s.OpenDB(params)
				s.Warm(stage.Insert)
				s.Pass(time.Second)
				s.ReadNode(s.Context(), other)
				s.Node(2).StopReplay()
				remove := s.Node(1).Inject("SELECT pg_catalog.pg_current_wal_flush_lsn()*", 1, pgfake.Fail("53200", "out of memory"))
				s.Exec(s.NewSession(), s.DB, stage.Insert)
				remove()
				for _, db := range []stage.Queryer{s.DB, other} {
					if got := s.ReadNode(s.Context(), db); got != "n1" {
						s.Errorf("a read ran on %s, which lacks the write", got)
					}
				}
			})
		})
	}
}

func TestOpenRowsCountForTheirSession(t *testing.T) {
	for name, tt := range map[string]struct {
		rows        int
		interrupted bool
		want        string
	}{
		"a short result":              {rows: 2, want: "n2"},
		"a long result":               {rows: 10_000, want: "n1"},
		"a long result that has died": {rows: 10_000, interrupted: true, want: "n1"},
	} {
		t.Run(name, func(t *testing.T) {
			stage.Play(t, 3, stage.Rare, func(s *stage.Stage) {
				const list = "SELECT name FROM list"
				s.Warm()
				s.Node(3).StopReplay()
				commitOn(s.Node(1))
				reply := pgfake.Row("n2")
				for len(reply.Rows) < tt.rows {
					reply.Rows = append(reply.Rows, reply.Rows[0])
				}
				s.Node(2).Handle(list, reply)
				s.Node(3).Handle(list, pgfake.Row("n3"))
				for tried := 0; tried < 5; {
					own := s.NewSession()
					ctx, cancel := context.WithCancel(own)
					rows, err := s.DB.QueryContext(ctx, list)
					var node string
					if err != nil || !rows.Next() || rows.Scan(&node) != nil {
						s.Fatalf("the list has no row: %v", err)
					}
					if tt.interrupted {
						s.Node(2).Reset()
						cancel()
						s.Pass(stage.Trip)
					}
					if node == "n2" {
						tried++
						if got := s.ReadNode(own, s.DB); got != tt.want {
							s.Errorf("the next read ran on %s, want %s", got, tt.want)
						}
					}
					rows.Close()
					if got := s.ReadNode(own, s.DB); node == "n2" && got != "n2" {
						s.Errorf("after the rows are closed, a read ran on %s, want n2", got)
					}
					cancel()
				}
			})
		})
	}
}

func TestABoundedReadSeesACommitThatIsNotFlushed(t *testing.T) {
	stage.Play(t, 2, stage.Rare, func(s *stage.Stage) {
		s.Warm(stage.Insert)
		s.Pass(time.Second)
		flushed := s.Node(1).Position().LSN
		s.Node(1).SetInsertLSN(flushed + 0x100) // another program has committed with synchronous_commit = off
		s.Pass(time.Second)
		s.Exec(s.NewSession(), s.DB, "NOTIFY news") // it writes nothing, and tells the positions
		bounded := helios.MaxStaleness(s.Context(), 500*time.Millisecond)
		if got := s.ReadNode(bounded, s.DB); got != "n1" {
			s.Errorf("a read ran on %s, which lacks the commit", got)
		}
		s.Node(1).Flush()
		s.Pass(100 * time.Millisecond)
		if got := s.ReadNode(bounded, s.DB); got != "n2" {
			s.Errorf("after the flush a read ran on %s, want the replica", got)
		}
	})
}

func TestAReplicaWhoseLagIsUnknownExceedsMaxLag(t *testing.T) {
	behind := func(s *stage.Stage) {
		s.Node(2).StopReplay()
		commitOn(s.Node(1))
	}
	for params, want := range map[string]string{"max_lag=1h": "n1", "max_lag=0": "n2", "max_lag=1h&replica_fallback=error": "n2"} {
		t.Run(params, func(t *testing.T) {
			stage.PlayPrepared(t, "15.18", 2, "consistency=eventual&"+params, behind, func(s *stage.Stage) {
				if got := s.ReadNode(s.Context(), s.DB); got != want {
					s.Errorf("a read ran on %s, want %s", got, want)
				}
				s.Node(2).FollowImmediately()
				s.Pass(2 * time.Second)
				if got := s.ReadNode(s.Context(), s.DB); got != "n2" {
					s.Errorf("a read ran on %s, want the replica that has caught up", got)
				}
			})
		})
	}
}
