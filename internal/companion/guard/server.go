package guard

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/heliosdb/helios/internal/companion/pgctl"
	"github.com/heliosdb/helios/internal/wait"
)

// A server is the protected PostgreSQL server. A stop is logged only afterwards, because the disk of the log may hang.
type server struct {
	cfg     pgctl.Config
	refusal map[string]string // settings with which the server refuses writes
	log     *slog.Logger

	writers  writers
	postgres *pgctl.Instance // nil until it is needed
	conn     *pgx.Conn       // nil if there is none
	done     task            // the last task that has changed the server's settings
	failing  time.Duration   // when the current task began to fail; 0 if it does not fail
	standby  time.Duration   // since when refuseWrites has found a standby at the position replayed; 0 if it has found a primary since
	replayed string
}

const (
	// taskLimit is how long one attempt may take.
	taskLimit = 2 * time.Second
	// If all attempts to make the server refuse writes have failed for stopAfter, the guard stops the
	// server.
	stopAfter = 3 * time.Second
	// promotionLimit limits the wait for a promotion that the companion has begun, and whose replay stands still.
	promotionLimit = time.Minute
)

// perform carries out a task on the running server. A task can be repeated. The result done is true
// if the server needs no protection.
func (s *server) perform(ctx context.Context, what task, o Orders) (done bool, err error) {
	if s.postgres.Status() == "stopping" {
		s.rest(ctx) // an open connection would delay a smart shutdown
		return false, nil
	}
	quick, cancel := context.WithTimeoutCause(ctx, taskLimit, fmt.Errorf("not done within %v", taskLimit))
	defer cancel()
	if what == taskUpstream {
		return false, s.setUpstream(quick, o.Upstream)
	}
	done, err = s.refuseWrites(quick, o)
	if isStarting(err) && len(s.writers.held) > 0 && s.postgres.Status() == "ready" {
		defer s.log.WarnContext(ctx, "the PostgreSQL server has crashed, and its recovery would show commits that are not confirmed: stopping it")
		return false, s.postgres.HardStop(ctx, time.Second)
	}
	if err == nil || isStarting(err) {
		s.failing = 0
		return done, nil
	}
	s.disconnect(ctx)
	return false, errors.Join(err, s.stopIfItFails(ctx, o))
}

// find looks for the running server.
func (s *server) find(ctx context.Context) (running bool, err error) {
	if s.postgres == nil {
		s.postgres, err = pgctl.New(s.cfg)
		if err != nil {
			return false, err
		}
	}
	if s.postgres.Running() {
		return true, nil
	}
	s.disconnect(ctx)
	s.done = taskNone
	return s.postgres.Adopt(ctx)
}

// endPatience is how long a server that shuts down may take to send its signals to all sessions.
const endPatience = 300 * time.Millisecond

// releaseIfEnding releases the held sessions if the server has ended, or would wait for them to end.
func (s *server) releaseIfEnding(ctx context.Context) error {
	if s.writers.load(); len(s.writers.held) == 0 {
		return nil
	}
	running, err := s.find(ctx)
	if err != nil || (running && s.postgres.Status() != "stopping") {
		return err
	}
	if running {
		wait.For(ctx, endPatience)
	}
	return s.writers.release()
}

// connect opens a connection if there is none.
func (s *server) connect(ctx context.Context) (err error) {
	if s.conn == nil {
		s.conn, err = s.postgres.ConnectSafely(ctx)
	}
	return err
}

func (s *server) disconnect(ctx context.Context) {
	if s.conn != nil {
		s.conn.Close(ctx) //nolint:errcheck // nothing is lost with it
		s.conn = nil
	}
}

// rest closes the connection to the server and forgets the current task.
func (s *server) rest(ctx context.Context) {
	s.disconnect(ctx)
	s.done, s.failing, s.standby = taskNone, 0, 0
}

// refuseWrites stops a primary if the orders say so. Otherwise it makes new transactions read-only,
// and stops the sessions that write. It does nothing to a standby. But the standby may be in the
// middle of a promotion. That lasts as long as it has WAL to replay. So refuseWrites returns true only when the
// standby has replayed nothing for promotionLimit.
func (s *server) refuseWrites(ctx context.Context, o Orders) (done bool, err error) {
	if err := s.connect(ctx); err != nil {
		return false, err
	}
	var standby bool
	var replayed string
	if err := s.conn.QueryRow(ctx, "SELECT pg_is_in_recovery(), concat(pg_last_wal_replay_lsn())").Scan(&standby, &replayed); err != nil {
		return false, err
	}
	if standby {
		if s.standby == 0 || replayed != s.replayed {
			s.standby, s.replayed = clock(), replayed
		}
		return clock()-s.standby >= promotionLimit, nil
	}
	s.standby = 0
	if o.Stop && !o.RefuseWrites {
		defer s.log.WarnContext(ctx, "the companion has ended or is frozen, and another node may be the primary: stopping PostgreSQL")
		return false, s.postgres.HardStop(ctx, time.Second)
	}
	if s.writers.overdue() {
		defer s.log.WarnContext(ctx, "a commit that another primary may lack was cancelled: stopping PostgreSQL")
		return false, s.postgres.HardStop(ctx, time.Second)
	}
	if err := s.writers.stop(ctx, s.conn); err != nil || s.done == taskRefuseWrites {
		return false, err
	}
	if err := s.set(ctx, s.refusal); err != nil {
		return false, err
	}
	s.done = taskRefuseWrites
	s.log.WarnContext(ctx, "another node may be the primary: refusing writes until the companion has a lease")
	return false, s.writers.stop(ctx, s.conn) // sessions may have begun to write before the settings took effect
}

// setUpstream makes a standby take WAL directly from the primary.
func (s *server) setUpstream(ctx context.Context, conninfo string) error {
	if s.done == taskUpstream {
		return nil
	}
	if err := s.set(ctx, map[string]string{"primary_conninfo": conninfo}); err != nil {
		return err
	}
	s.done = taskUpstream
	s.log.WarnContext(ctx, "the companion is frozen: the replica takes its WAL from the primary itself")
	return nil
}

// set changes settings of the running server. The companion restores them when it is back.
func (s *server) set(ctx context.Context, settings map[string]string) error {
	if err := s.postgres.Configure(settings); err != nil {
		return err
	}
	return s.postgres.Reload(ctx)
}

// stopIfItFails stops the server if attempts to make it refuse writes have failed for stopAfter.
// If RefuseWrites is set in the orders, it does nothing: the companion still runs, and stops the
// server itself.
func (s *server) stopIfItFails(ctx context.Context, o Orders) error {
	now := clock()
	if s.failing == 0 {
		s.failing = now
	}
	if o.RefuseWrites || now-s.failing < stopAfter {
		return nil
	}
	defer s.log.ErrorContext(ctx, "the server cannot be made to refuse writes: stopping PostgreSQL")
	return s.postgres.HardStop(ctx, time.Second)
}

// isStarting reports whether the server refused a connection because it is starting or shutting
// down.
func isStarting(err error) bool {
	refused, ok := errors.AsType[*pgconn.PgError](err)
	return ok && refused.Code == "57P03"
}
