package engine_test

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/internal/driver/engine"
	"github.com/heliosdb/helios/internal/testkit/must"
	"github.com/heliosdb/helios/internal/testkit/stage"
	"github.com/heliosdb/helios/wal"
)

// live() is the work of one client: it writes, and reads its own writes, until stop is closed.
func live(c *stage.Council, i int, stop <-chan struct{}) {
	ctx := helios.WithSession(c.Context(), helios.NewSession())
	for {
		select {
		case <-stop:
			return
		case <-time.After(time.Duration(20+i) * time.Millisecond):
		}
		before := c.Primary().Position().LSN
		if _, err := c.DB.ExecContext(ctx, stage.Insert); err != nil {
			c.Errorf("the write of client %d: %v", i, err)
			return
		}
		var seen int64
		if err := c.DB.QueryRowContext(ctx, stage.Visible).Scan(&seen); err != nil || wal.LSN(seen) < before {
			c.Errorf("the read of client %d: %v; it saw %s, but the client's write is after %s", i, err, wal.LSN(seen), before)
			return
		}
	}
}

func TestHeldWriteRunsAsSoonAsAPrimaryIsReported(t *testing.T) {
	for name, write := range map[string]func(c *stage.Council){
		"alone": func(c *stage.Council) { c.Exec(c.Context(), c.DB, stage.Insert) },
		"a transaction": func(c *stage.Council) {
			transact(c.Stage, stage.Insert)
		},
		"a transaction that reads first": func(c *stage.Council) {
			tx, err := c.DB.BeginTx(c.Context(), nil)
			must.OK(c.T, err)
			c.ReadNode(c.Context(), tx)
			c.Exec(c.Context(), tx, stage.Insert)
			if err := tx.Commit(); err != nil {
				c.Errorf("Commit() = %v", err)
			}
		},
		"a strong read": func(c *stage.Council) {
			c.ReadNode(helios.WithConsistency(c.Context(), helios.Strong), c.DB)
			c.Exec(c.Context(), c.DB, stage.Insert)
		},
	} {
		t.Run(name, func(t *testing.T) {
			stage.Confer(t, 3, stage.Rare, func(c *stage.Council) {
				begun := time.Now()
				c.Say(1, "ready", 1, stage.Holding)
				synctest.Wait()
				wait := stage.Later(time.Second, func() {
					c.Node(1).Shutdown()
					c.Say(2, "fenced", 0)
					time.Sleep(137 * time.Millisecond)
					c.Promote(c.Node(2))
					c.Say(2, "ready", 2)
				})
				write(c)
				wait()
				synctest.Wait()
				first := time.Time{}
				for _, e := range c.Log() {
					if first.IsZero() && !stage.IsProbe(e.SQL) {
						first = e.At
					}
				}
				if got := first.Sub(begun); got < 1137*time.Millisecond || got > 1137*time.Millisecond+3*stage.Trip/2 {
					t.Errorf("the first statement ran after %v, want within a round trip or two of 1.137s; log:\n%s", got, c.Told())
				}
				c.WantExecuted(stage.Insert, "n2")
				if got := c.Driver.Stats().Retries; got != 0 {
					t.Errorf("%d retries, want none", got)
				}
			})
		})
	}
}

func TestHeldWriteRunsOnTheSamePrimaryAfterTheHold(t *testing.T) {
	stage.Confer(t, 2, stage.Rare, func(c *stage.Council) {
		changes := c.Driver.Stats().PrimaryChanges
		c.Say(1, "ready", 1, stage.Holding)
		synctest.Wait()
		wait := stage.Later(300*time.Millisecond, func() { c.Say(2, "ready", 1) })
		c.Within(300*time.Millisecond+stage.Trip, "the write", func() { c.Exec(c.Context(), c.DB, stage.Insert) })
		wait()
		c.WantExecuted(stage.Insert, "n1")
		if got := c.Driver.Stats().PrimaryChanges - changes; got != 0 {
			t.Errorf("%d changes of the primary, want none", got)
		}
	})
}

func TestHoldEndsWithFailoverWaitOrTheContext(t *testing.T) {
	stage.Confer(t, 2, stage.Rare+"&failover_wait=3s", func(c *stage.Council) {
		c.Say(1, "ready", 1, stage.Holding)
		synctest.Wait()
		c.Within(3*time.Second, "the write", func() {
			_, err := c.DB.ExecContext(c.Context(), stage.Insert)
			c.WantError("Exec", err, helios.ErrNoPrimary)
			c.WantError("Exec", err, engine.ErrWritesOnHold)
			if !helios.SafeToRetry(err) {
				t.Error("SafeToRetry is false for a write that was on hold")
			}
		})
		ctx, cancel := context.WithTimeout(c.Context(), time.Second)
		defer cancel()
		c.Within(time.Second, "the write", func() {
			_, err := c.DB.ExecContext(ctx, stage.Insert)
			c.WantError("Exec", err, context.DeadlineExceeded)
		})
		c.WantExecuted(stage.Insert)
	})
}

func TestOpenTransactionContinuesDuringAHold(t *testing.T) {
	stage.Confer(t, 2, stage.Rare, func(c *stage.Council) {
		tx, err := c.DB.BeginTx(c.Context(), nil)
		must.OK(t, err)
		c.Exec(c.Context(), tx, stage.Insert)
		c.Say(1, "ready", 1, stage.Holding)
		synctest.Wait()
		c.Exec(c.Context(), tx, stage.Insert)
		if got := c.ReadNode(helios.Primary(c.Context()), c.DB); got != "n1" { // a read on the primary is not held
			t.Errorf("the read ran on %s, want n1", got)
		}
		if err := tx.Commit(); err != nil {
			t.Errorf("Commit() = %v", err)
		}
		c.WantExecuted(stage.Insert, "n1", "n1")
	})
}

// While companions have writes on hold, a write that still waits for a connection is held too.
func TestWriteThatWaitsForAConnectionIsHeld(t *testing.T) {
	stage.Confer(t, 2, stage.Rare+"&pool_max_conns=1", func(c *stage.Council) {
		tx, err := c.DB.BeginTx(c.Context(), nil)
		must.OK(t, err)
		c.Exec(c.Context(), tx, stage.Insert)
		waitWrite := stage.Later(0, func() { c.Exec(c.Context(), c.DB, stage.Insert) })
		synctest.Wait()
		c.Say(1, "ready", 1, stage.Holding)
		synctest.Wait()
		if err := tx.Commit(); err != nil {
			t.Errorf("Commit() = %v", err)
		}
		time.Sleep(time.Second)
		c.WantExecuted(stage.Insert, "n1")
		c.Node(1).Shutdown()
		c.Promote(c.Node(2))
		c.Say(2, "ready", 2)
		waitWrite()
		c.WantExecuted(stage.Insert, "n1", "n2")
	})
}

// Clients notice a switchover under load only as a pause.
func TestSwitchoverCausesNoErrors(t *testing.T) {
	t.Parallel() // one of the slowest tests
	stage.Confer(t, 3, "lsn=eager", func(c *stage.Council) {
		stop := make(chan struct{})
		var clients sync.WaitGroup
		for i := range 8 {
			clients.Go(func() { live(c, i, stop) })
		}
		for epoch := uint64(2); epoch < 5; epoch++ {
			from, to := int(epoch)%2+1, int(epoch+1)%2+1
			if c.Node(from) != c.Primary() {
				from, to = to, from
			}
			time.Sleep(time.Second)
			c.Say(epoch-1, "ready", from, stage.Holding)
			time.Sleep(3 * stage.Trip) // meanwhile the running statements end
			c.Node(from).Shutdown()
			c.Say(epoch, "fenced", 0)
			time.Sleep(70 * time.Millisecond)
			c.Promote(c.Node(to))
			c.Say(epoch, "ready", to)
			time.Sleep(200 * time.Millisecond)
			c.Node(from).Follow(c.Node(to))
			c.Node(from).Start()
			c.Say(epoch, "ready", to)
		}
		close(stop)
		clients.Wait()
	})
}
