package agent

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/wal"
)

// awaitWAL waits for the standby to flush all WAL of the relay. If the promotion needs more WAL, awaitWAL
// then fetches it from the members in p.Fetch.
//
// Only promote_budget limits the wait for a walreceiver. A shorter limit would lose WAL and gain no time, because
// PostgreSQL's promotion waits for the end of that process too (ShutdownWalRcv in walreceiverfuncs.c).
func (a *Agent) awaitWAL(ctx context.Context, p failover.Promote) error {
	return a.actionConn.do(ctx, func(conn *pgx.Conn) error {
		f, err := readFacts(ctx, conn)
		if err != nil {
			return err
		}
		by := a.clock() + receiverWait
		if err := a.awaitFlush(ctx, conn, &f, func() bool { return f.Receiver || a.clock() < by }); err != nil {
			return err
		}
		return a.fetchWAL(ctx, conn, p, f)
	})
}

// receiverWait is how long a promotion waits for a standby whose walreceiver does not stream. The relay's subscriber
// may then be the stand-in of a delayed standby, which writes nothing during a promotion.
const receiverWait = 500 * time.Millisecond

// fetchWAL fetches WAL until the standby has all that the promotion needs.
func (a *Agent) fetchWAL(ctx context.Context, conn *pgx.Conn, p failover.Promote, f facts) error {
	t := transfer{relayed: a.relay.Replicator().Position(), movedAt: a.clock()}
	for round := 0; !hasWAL(f, p.Until); round++ {
		if ctx.Err() != nil {
			return fmt.Errorf("agent: the standby has WAL up to %s, but needs %s: %w", f.position(), p.Until, context.Cause(ctx))
		}
		if round >= 2*len(p.Fetch) && a.clock()-t.movedAt >= fetchLimit {
			return fmt.Errorf("agent: the standby has WAL up to %s, but needs %s, and none of the nodes that have it (%s) has sent any for %v",
				f.position(), p.Until, names(p.Fetch), fetchLimit)
		}
		if err := a.fetchNext(ctx, p, round, f); err != nil {
			return err
		}
		if err := a.awaitProgress(ctx, conn, &f, &t, p.Until); err != nil {
			return err
		}
	}
	return nil
}

// fetchLimit is the time after which a promotion fails if no member has sent more WAL. The
// machines of these members may be lost. The next election finds out which WAL can still be fetched.
const fetchLimit = 2 * time.Second

// names lists the names of members.
func names(members []failover.Member) string {
	var all []string
	for _, m := range members {
		all = append(all, m.Name)
	}
	return strings.Join(all, ", ")
}

// fetchNext takes WAL from the next member. It tries the relays of all members first, then their
// servers, and so on: after a restart, a relay may lack WAL that its server has.
func (a *Agent) fetchNext(ctx context.Context, p failover.Promote, round int, f facts) error {
	if len(p.Fetch) == 0 {
		return nil
	}
	m, relay := p.Fetch[round%len(p.Fetch)], round/len(p.Fetch)%2 == 0
	if err := a.source.fetchFrom(p.Epoch, m, relay); err != nil {
		return err
	}
	a.log.InfoContext(ctx, "fetching WAL before the promotion", "from", m.Name, "relay", relay, "at", f.position(), "until", p.Until)
	return nil
}

// hasWAL reports whether a server with these facts has all WAL up to a position. A server on a
// newer timeline has it, since the position is in the server's history.
func hasWAL(f facts, until wal.Position) bool {
	return f.LSN >= until.LSN || f.Timeline > until.Timeline
}

// Times after which the next member is tried. A member that the relay is connected to gets more
// time, because a busy machine sends with pauses, and a new connection discards WAL that is on its
// way.
const (
	fetchPatience     = 300 * time.Millisecond
	connectedPatience = time.Second
)

// A transfer records how far WAL has come on its way to the standby's disk.
//
// The standby's position does not show this. A standby that replays a segment switch is at the end
// of the segment at once, while up to a segment of padding must still arrive (XLogReadRecord in
// xlogreader.c). With archive_mode = on, every shutdown of a primary switches the segment
// (ShutdownXLOG in xlog.c).
type transfer struct {
	relayed wal.Position  // end of the relay's WAL
	written wal.LSN       // end of the WAL that the walreceiver has written
	movedAt time.Duration // when one of them last advanced
}

// writtenSQL returns the end of the WAL that the walreceiver has written.
const writtenSQL = `SELECT greatest((SELECT written_lsn FROM pg_stat_wal_receiver), pg_last_wal_receive_lsn(), '0/0')::text`

// readTransfer updates t, and the standby's position in f.
func (a *Agent) readTransfer(ctx context.Context, conn *pgx.Conn, f *facts, t *transfer) error {
	flushed, _, err := received(ctx, conn)
	if err != nil {
		return err
	}
	var text string
	if err := conn.QueryRow(ctx, writtenSQL).Scan(&text); err != nil {
		return err
	}
	written, err := wal.ParseLSN(text)
	if err != nil {
		return err
	}
	relayed := a.relay.Replicator().Position()
	if flushed > f.LSN || relayed.Compare(t.relayed) > 0 || (t.written != 0 && written > t.written) {
		t.movedAt = a.clock()
	}
	f.LSN, t.written, t.relayed = max(f.LSN, flushed), max(t.written, written), relayed
	return nil
}

// awaitProgress waits until all wanted WAL is there, or until it is time to try the next member.
func (a *Agent) awaitProgress(ctx context.Context, conn *pgx.Conn, f *facts, t *transfer, until wal.Position) error {
	tick := time.NewTicker(2 * time.Millisecond)
	defer tick.Stop()
	for began := a.clock(); !hasWAL(*f, until); {
		select {
		case <-tick.C:
		case <-ctx.Done():
			return nil
		}
		if err := a.readTransfer(ctx, conn, f, t); err != nil {
			return err
		}
		patience := fetchPatience
		switch {
		case t.relayed.Compare(until) >= 0 && a.streamsHere() && a.relay.Holds(f.position()):
			t.movedAt = a.clock() // only the standby is slow: promote_budget limits the time
		case a.relay.Status().Connected:
			patience = connectedPatience
		}
		if a.clock()-max(began, t.movedAt) >= patience {
			return nil
		}
	}
	return nil
}
