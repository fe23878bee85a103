package agent

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/internal/companion/pgctl"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

func TestAShutdownGetsTheMildestRemedy(t *testing.T) {
	tier.Quick(t)
	const (
		hurry   = "10 fast shutdown"
		clients = hurry + ", 13 end the sessions and walsenders"
		abort   = ", 40 immediate shutdown"
	)
	for _, tt := range []struct {
		name string
		view shutdownView
		rate uint64 // bytes that the checkpointer writes each second
		want string
	}{
		{"a checkpoint that writes", shutdownView{}, 8192, hurry},
		{"a checkpoint that flushes", shutdownView{awaitsDisk: true}, 0, hurry},
		{"a process that only takes signals", shutdownView{otherClients: true}, 128, clients + abort},
		{"an archiver", shutdownView{checkpointed: true}, 0, hurry + ", 13 " + string(shutdownFinish)},
		{"sessions that exit", shutdownView{waiting: true}, 0, clients + ", 14 " + string(shutdownRelease) + ", 15 " + string(shutdownClients) + abort},
		{"a session that may still answer its client", shutdownView{waiting: true, otherClients: true}, 0, clients + abort},
	} {
		var w shutdownWatch
		var did []string
		last := shutdownWait
		for second := range 3600 {
			tt.view.bytes = map[int]uint64{7: tt.rate * uint64(second)}
			if step := w.next(tt.view, time.Duration(second)*time.Second); step != last && step != shutdownWait {
				did, last = append(did, fmt.Sprint(second, " ", step)), step
			}
		}
		if got := strings.Join(did, ", "); got != tt.want {
			t.Errorf("%s: the remedies are %q, want %q", tt.name, got, tt.want)
		}
	}
}

// fixedHost is a menderHost with a fixed state.
type fixedHost struct {
	menderHost
	node nodeState
}

func (h fixedHost) current() nodeState { return h.node }

func TestOnlyARefusalThatARestartMayEndCausesOne(t *testing.T) {
	tier.Quick(t)
	lostMemory := pgconn.PgError{Code: "58P01", File: "dsm_impl.c"}
	for _, tt := range []struct {
		name                            string
		err                             pgconn.PgError
		paused, replayPaused, restarted bool
		primary, replica                bool // whether it is restarted in that role
	}{
		{name: "lost shared memory", err: lostMemory, primary: true, replica: true},
		{name: "internal error", err: pgconn.PgError{Code: "XX000"}, replica: true},
		{name: "the last restart has not helped", err: lostMemory, restarted: true},
		{name: "paused cluster", err: lostMemory, paused: true},
		{name: "paused replay", err: lostMemory, replayPaused: true},
		{name: "too many connections", err: pgconn.PgError{Code: "53300"}},
		{name: "out of memory", err: pgconn.PgError{Code: "53200"}},
		{name: "refused login", err: pgconn.PgError{Code: "28000"}},
		{name: "login trigger", err: pgconn.PgError{Code: "P0001"}},
		{name: "recovery", err: pgconn.PgError{Code: "57P03"}},
		{name: "missing library", err: pgconn.PgError{Code: "58P01", File: "dfmgr.c"}},
	} {
		for standby, want := range map[bool]bool{false: tt.primary, true: tt.replica} {
			now := time.Second
			m := &mender{
				cfg:   Config{DataDir: t.TempDir(), State: func() *failover.State { return &failover.State{Paused: tt.paused} }},
				clock: func() time.Duration { return now }, checks: &checks{}, restarted: tt.restarted,
				host: fixedHost{node: nodeState{facts: facts{Paused: tt.replayPaused}}},
			}
			if standby {
				pgtest.OK(t, os.WriteFile(filepath.Join(m.cfg.DataDir, "standby.signal"), nil, 0o600))
			}
			tt.err.Message = "refused"
			m.checks.condition.admission, _ = admissionOf(&tt.err)
			m.checks.condition.admission.began = now
			atOnce := m.needsRestart()
			now += refusalPatience
			if got := m.needsRestart(); atOnce || got != want {
				t.Errorf("%s, standby %v: needsRestart = %v at once and %v later, want false and %v", tt.name, standby, atOnce, got, want)
			}
		}
	}
}

func TestReportsShowHowFarTheWorkIs(t *testing.T) {
	tier.Quick(t)
	const now = time.Hour
	p := pgctl.Progress{Done: 1 << 30, Most: 4 << 30}
	for _, tt := range []struct {
		name     string
		scan     pgctl.Scan
		rec      recovery
		reason   string
		advances bool
	}{
		{name: "no work"},
		{"scan", pgctl.Scan{Progress: p, Active: true, MovedAt: time.Now()}, recovery{}, "its companion has read 1024 MB of at most 4096 MB of WAL", true},
		{"old scan", pgctl.Scan{Progress: p, MovedAt: time.Now().Add(-workAftermath)}, recovery{}, "", false},
		{"recovery", pgctl.Scan{}, recovery{p, true, now - 20*time.Second}, "its recovery has replayed 1024 MB of at most 4096 MB of WAL", true},
		{"stalled recovery", pgctl.Scan{}, recovery{p, true, now - workPatience}, "its recovery has replayed 1024 MB of at most 4096 MB of WAL, and does not advance", false},
	} {
		r := failover.Report{Postgres: failover.ServerDown}
		if addWork(&r, nodeState{}, tt.scan, tt.rec, now); r.Reason != tt.reason || r.Advances != tt.advances {
			t.Errorf("%s: the report has %q and Advances %v, want %q and %v", tt.name, r.Reason, r.Advances, tt.reason, tt.advances)
		}
	}
}

func TestAStandbyThatAnswersAdvancesOnlyWhileItReplaysItsOwnWAL(t *testing.T) {
	tier.Quick(t)
	for f, want := range map[facts]bool{{Replaying: true}: true, {}: false, {Replaying: true, Delay: "1h"}: false} {
		r := failover.Report{Postgres: failover.ServerUp}
		addWork(&r, nodeState{facts: f, process: process{known: true}}, pgctl.Scan{}, recovery{active: true, movedAt: time.Hour}, time.Hour)
		if r.Advances != want || (r.Reason != "") != want {
			t.Errorf("with %+v, the report has %q and Advances %v, want %v", f, r.Reason, r.Advances, want)
		}
	}
}

func TestAPostmasterThatPreparesItsStartDoesNotHang(t *testing.T) {
	tier.Quick(t)
	var g startupGrace
	for second := range 100 {
		now := time.Duration(second) * time.Second
		g.noteWork(uint64(min(second, 60)+1), now)
		if got, want := g.ended(false, now), now >= time.Minute+startGrace; got != want {
			t.Fatalf("after %v, of which the first minute had work, ended = %v, want %v", now, got, want)
		}
	}
}
