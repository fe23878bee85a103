package router

import (
	"testing"
)

func TestTheLogHasNoPasswordsOfRoles(t *testing.T) {
	for sql, want := range map[string]string{
		"ALTER ROLE app PASSWORD 'geheim'":                           "ALTER ROLE app PASSWORD …",
		"create user x with password\n E'geheim' VALID UNTIL '2027'": "create user x with PASSWORD …",
		"ALTER ROLE app PASSWORD $$geheim$$":                         "ALTER ROLE app PASSWORD …",
		"ALTER ROLE app PASSWORD $x$geheim$x$":                       "ALTER ROLE app PASSWORD …",
		"ALTER ROLE app PASSWORD /* new */ 'geheim'":                 "ALTER ROLE app PASSWORD …",
		"ALTER ROLE app PASSWORD -- new\n'geheim'":                   "ALTER ROLE app PASSWORD …",
		"SELECT password FROM users":                                 "SELECT password FROM users",
	} {
		if got := WithoutPassword(sql); got != want {
			t.Errorf("WithoutPassword(%q) = %q, want %q", sql, got, want)
		}
	}
}

func TestTraitsIgnoreCommentsAndStrings(t *testing.T) {
	for _, tt := range []struct {
		sql        string
		has, lacks Trait
	}{
		{"SELECT 1", HasPlan, TouchesState | Opaque | MayCommitEarly | PrecedesSnapshot},
		{"SET search_path = a", EndsWithSession | PrecedesSnapshot | TouchesState | NeedsLaterStatements, Opaque | OnlySets},
		{"SET LOCAL work_mem = '1GB'", OnlySets, TouchesState},
		{"SELECT set_config('a.b', 'from', true)", OnlySets, Opaque},
		{"SELECT set_config('a.b', c, true) FROM t", 0, OnlySets},
		{"SELECT set_config('a.b', mine(), false)", Opaque | TouchesState, 0},
		{"COPY t FROM Stdin", CopiesWithClient, MayCommitEarly},
		{"COPY t FROM '/tmp/stdin' -- not stdout", 0, CopiesWithClient},
		{"BEGIN; DELETE FROM t; Commit Work; -- done", EndsWithCommit, MayCommitEarly},
		{"SET ROLE a", NeedsSession, 0},
		{"SET LOCAL a = 1; SELECT f(); SET TRANSACTION READ ONLY", 0, NeedsSession},
		{"SELECT ';'; SELECT set_config('a.b', $1, $2)", NeedsSession, 0},
		{"SET CONSTRAINTS ALL DEFERRED", 0, NeedsSession},
		{"SET SESSION CHARACTERISTICS AS TRANSACTION READ ONLY", NeedsSession, 0},
		{"CREATE TEMP TABLE t (a int) ON COMMIT DROP", 0, NeedsSession},
		{"CREATE TEMP TABLE t (a int) -- on commit drop", NeedsSession, 0},
		{"DECLARE c CURSOR WITH HOLD FOR SELECT 1", NeedsSession, 0},
		{"SELECT pg_backend_pid()", 0, NeedsSession},
		{"SELECT pg_advisory_lock(pg_backend_pid())", NeedsSession, 0},
		{"SELECT pg_notify('a', '')", MayNotify, 0},
		{"UPDATE t SET a = 'notify'", 0, MayNotify},
		{"COMMIT AND CHAIN", MayCommitEarly, EndsWithCommit},
		{"BEGIN -- commit", NeedsLaterStatements, EndsWithCommit},
		{"CREATE INDEX CONCURRENTLY ON t (i)", MayCommitEarly, 0},
		{"COMMENT ON TABLE t IS 'of the system'", 0, MayCommitEarly},
		{"DO $$BEGIN COMMIT; END$$", MayCommitEarly | Opaque, 0},
		{"DO $$BEGIN NULL; END$$", Opaque, MayCommitEarly},
		{"DELETE FROM t; CALL p()", MayCommitEarly, 0},
		{"RELEASE a", Savepoint, 0},
		{"SELECT pg_advisory_lock(1)", OnlyLocks | NeedsLaterStatements, MayLeaveNoLock},
		{`SELECT pg_catalog."pg_advisory_unlock"(1)`, OnlyLocks | MayLeaveNoLock, 0},
		{"SELECT pg_try_advisory_lock(1), set_config('a.b', '', false)", TouchesState, OnlyLocks | MayLeaveNoLock},
		{"DO $$ $_SHARED{a} = 1 $$ LANGUAGE plperl", OutlastsDiscard, 0},
		{"DO LANGUAGE 'plpgsql' $$BEGIN END$$; CREATE FUNCTION f() RETURNS int LANGUAGE plperl AS ''", 0, OutlastsDiscard},
		{"SELECT setseed(0)", OutlastsDiscard, 0},
	} {
		s := Classify(tt.sql)
		for trait := EndsWithSession; trait <= ReadsLastValue; trait <<= 1 {
			if got := s.Is(trait); (got && tt.lacks&trait != 0) || (!got && tt.has&trait != 0) {
				t.Errorf("Classify(%q).Is(%#x) = %t, want %t", tt.sql, trait, got, !got)
			}
		}
	}
}
