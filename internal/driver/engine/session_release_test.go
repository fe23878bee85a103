package engine_test

import (
	"bytes"
	"context"
	"database/sql"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/internal/testkit/pgfake"
	"github.com/heliosdb/helios/internal/testkit/stage"
)

// answerLocks makes nodes count the advisory locks of each connection. Lock 0 is never granted.
func answerLocks(s *stage.Stage) {
	s.Handle("SELECT pg_try_advisory_lock(0)", pgfake.Row(false))
	s.HandleQuery(func(q pgfake.Query) (pgfake.Reply, bool) {
		if !strings.Contains(q.SQL, "pg_locks") {
			return pgfake.Reply{}, false
		}
		locks := 0
		for _, e := range q.Node.Log() {
			switch {
			case e.Conn != q.Conn || strings.Contains(e.SQL, "(0)"):
			case strings.Contains(e.SQL, "unlock_all"):
				locks = 0
			case strings.Contains(e.SQL, "advisory_unlock"):
				locks--
			case strings.Contains(e.SQL, "advisory_lock"):
				locks++
			}
		}
		return pgfake.Row(locks == 0), true
	})
}

// The pool of this test has one connection. If the session keeps it, the statement of another session
// times out.
func TestSessionKeepsItsConnectionWhileItHasState(t *testing.T) {
	const lock, unlock = "SELECT pg_advisory_lock($1)", "SELECT pg_advisory_unlock(1)"
	for name, tt := range map[string]struct {
		texts []string
		kept  bool
	}{
		"a lock, which is kept":                   {[]string{"SELECT pg_advisory_lock(1)"}, true},
		"a lock that was released":                {[]string{"SELECT pg_advisory_lock(1)", stage.Insert, unlock}, false},
		"a lock taken twice":                      {[]string{"SELECT pg_advisory_lock(1)", "SELECT pg_advisory_lock(1)", unlock}, true},
		"a lock taken and released twice":         {[]string{"SELECT pg_advisory_lock(1)", "SELECT pg_advisory_lock(1)", unlock, unlock}, false},
		"all locks released at once":              {[]string{"SELECT pg_advisory_lock(1)", "SELECT pg_advisory_lock_shared(2)", "SELECT pg_advisory_unlock_all()"}, false},
		"a lock that was not granted":             {[]string{"SELECT pg_try_advisory_lock(0)"}, false},
		"a lock that was granted":                 {[]string{"SELECT pg_try_advisory_lock(1)"}, true},
		"a setting, and a released lock":          {[]string{"SET work_mem = '1MB'", "SELECT pg_advisory_lock(1)", unlock}, true},
		"a released lock, and a setting":          {[]string{"SELECT pg_advisory_lock(1)", "SET work_mem = '1MB'", unlock}, true},
		"a lock taken with a setting":             {[]string{"SELECT pg_advisory_lock(1), set_config('work_mem', '1MB', false)", unlock}, true},
		"a lock taken with another function":      {[]string{"SELECT pg_advisory_lock(1), dblink_connect('a', 'b')", unlock}, true},
		"a transaction":                           {[]string{"BEGIN", stage.Insert}, true},
		"a transaction that was committed":        {[]string{"BEGIN", stage.Insert, "COMMIT"}, false},
		"a transaction that was rolled back":      {[]string{"BEGIN", stage.Insert, "ROLLBACK"}, false},
		"a transaction in one text":               {[]string{"BEGIN; " + stage.Insert + "; COMMIT"}, false},
		"a transaction with a setting":            {[]string{"BEGIN", "SET work_mem = '1MB'", "COMMIT"}, true},
		"a transaction in which a lock was taken": {[]string{"BEGIN", "SELECT pg_advisory_lock(1)", "COMMIT"}, true},
	} {
		t.Run(name, func(t *testing.T) {
			stage.Play(t, 1, stage.Rare+"&pool_max_conns=1", func(s *stage.Stage) {
				answerLocks(s)
				for _, text := range tt.texts {
					if strings.Contains(text, "dblink_connect") || strings.Contains(text, "_shared") {
						s.Handle(text, pgfake.Row("OK"))
					}
				}
				conn := s.Session()
				defer s.Finish(conn)
				for _, text := range tt.texts {
					if _, err := conn.ExecContext(s.Context(), text); (err != nil) != strings.Contains(text, "broken") {
						s.Errorf("Exec(%s) = %v", text, err)
					}
				}
				ctx, cancel := context.WithTimeout(s.Context(), 5*time.Second)
				defer cancel()
				_, err := s.DB.ExecContext(ctx, stage.Insert)
				if kept := err != nil; kept != tt.kept {
					s.Errorf("after %q the connection is kept: %t, want %t (%v); log:\n%s", tt.texts, kept, tt.kept, err, s.Told())
				}
			})
		})
	}
	stage.Play(t, 1, stage.Rare, func(s *stage.Stage) {
		answerLocks(s)
		conn := s.Session()
		defer s.Finish(conn)
		for range 2 { // the first round prepares the statements
			s.Exec(s.Context(), conn, lock, 1)
			s.Exec(s.Context(), conn, unlock)
			time.Sleep(time.Second)
		}
		if log := s.Told(); strings.Contains(log, "RESET") {
			s.Errorf("the connection was reset, although it had no state:\n%s", log)
		}
		s.Exec(s.Context(), conn, lock, 1)
		s.Costs(1, "the release of a lock", func() { s.Exec(s.Context(), conn, unlock) })
		time.Sleep(time.Second)
	})
}

// State that a call on the *sql.DB creates, such as a setting, is gone after the call. The driver logs
// such a call as a likely mistake. On a *sql.Conn and in a transaction the state stays.
func TestStateThatIsLostAfterItsCallIsLogged(t *testing.T) {
	onConn := func(texts ...string) func(s *stage.Stage) {
		return func(s *stage.Stage) {
			conn := s.Session()
			for _, text := range texts {
				s.Exec(s.Context(), conn, text)
			}
			s.Finish(conn)
		}
	}
	onDB := func(text string) func(s *stage.Stage) {
		return func(s *stage.Stage) { s.Exec(s.Context(), s.DB, text) }
	}
	for name, tt := range map[string]struct {
		do   func(s *stage.Stage)
		want string // the statement that the log names; "" if nothing is logged
	}{
		"a setting":                   {onDB("SET application_name = 'mine'"), "SET"},
		"LISTEN":                      {onDB("LISTEN news"), "LISTEN"},
		"BEGIN":                       {onDB("BEGIN"), "BEGIN"},
		"a temporary table":           {onDB("CREATE TEMP TABLE mine (v int)"), "temporary object"},
		"a lock, which is kept":       {onDB("SELECT pg_advisory_lock(1)"), ""},
		"a lock by Query":             {func(s *stage.Stage) { stage.One[bool](s, s.Context(), s.DB, "SELECT pg_try_advisory_lock(1)") }, ""},
		"a lock by a Stmt":            {func(s *stage.Stage) { prepare(s, "SELECT pg_advisory_lock(1)").Exec() }, ""},
		"a lock not granted":          {onDB("SELECT pg_try_advisory_lock(0)"), ""},
		"a write":                     {onDB(stage.Insert), ""},
		"a setting for the same text": {onDB("SET work_mem = '1MB'; " + stage.Insert), ""},
		"one call on a Conn":          {onConn("SELECT pg_advisory_lock(1)"), ""},
		"several calls on a Conn":     {onConn("SET work_mem = '1MB'", "LISTEN news", "BEGIN", stage.Insert, "COMMIT"), ""},
		"a transaction": {func(s *stage.Stage) {
			tx, err := s.DB.BeginTx(s.Context(), &sql.TxOptions{})
			if err != nil {
				s.Fatal(err)
			}
			s.Exec(s.Context(), tx, "SET work_mem = '1MB'")
			commit(s, tx)
		}, ""},
	} {
		t.Run(name, func(t *testing.T) {
			var log bytes.Buffer
			stage.Play(t, 1, stage.Rare, func(s *stage.Stage) {
				answerLocks(s)
				for range 3 {
					tt.do(s)
					synctest.Wait()
				}
			}, helios.WithLogger(slog.New(slog.NewTextHandler(&log, &slog.HandlerOptions{Level: slog.LevelWarn}))))
			told := strings.Count(log.String(), "state on the server ended with its statement")
			switch {
			case tt.want == "" && told != 0:
				t.Errorf("the lost state is logged, want no entry:\n%s", &log)
			case tt.want != "" && (told != 1 || !strings.Contains(log.String(), tt.want) || !strings.Contains(log.String(), "db.Conn")):
				t.Errorf("the lost state is logged %d times, want once, with %q and db.Conn:\n%s", told, tt.want, &log)
			}
		})
	}
}
