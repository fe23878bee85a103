package agent

import (
	"context"
	"fmt"
	"io"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/internal/testkit/tier"
	"github.com/heliosdb/helios/wal"
)

func TestAServerIsHungAfterTwoFailedProbesWithoutWAL(t *testing.T) {
	tier.Quick(t)
	type look struct {
		answered bool
		at       wal.LSN
		took     time.Duration
		want     bool
	}
	const all = time.Second
	for name, looks := range map[string][]look{
		"it answers":                   {{true, 1, 0, false}, {true, 1, 0, false}, {true, 1, 0, false}},
		"silent once":                  {{true, 1, 0, false}, {false, 1, all, false}, {true, 1, 0, false}, {false, 1, all, false}},
		"silent twice":                 {{true, 1, 0, false}, {false, 1, all, false}, {false, 1, all, true}},
		"it keeps hanging":             {{false, 1, all, false}, {false, 1, all, true}, {false, 1, all, true}},
		"silent, but writing WAL":      {{false, 1, all, false}, {false, 2, all, false}, {false, 3, all, false}, {false, 4, all, false}},
		"silent, and then no more WAL": {{false, 1, all, false}, {false, 2, all, false}, {false, 2, all, false}, {false, 2, all, true}},
		"it wrote WAL before the first failed probe": {{true, 1, 0, false}, {false, 5, all, false}, {false, 5, all, true}},
		"an answer after it hung":                    {{false, 1, all, false}, {false, 1, all, true}, {true, 1, 0, false}, {false, 1, all, false}},
		"it accepts no connections":                  {{false, 1, 0, false}, {false, 1, 0, false}, {false, 1, 0, false}, {false, 1, all, false}, {false, 1, all, true}},
		"the machine was suspended":                  {{false, 1, time.Minute, false}, {true, 1, 0, false}, {false, 1, all, false}},
	} {
		t.Run(name, func(t *testing.T) {
			s := hangDetector{patience: 2 * time.Second}
			var now time.Duration
			for i, l := range looks {
				asked := now
				now += l.took
				if got := s.update(l.answered, wal.Position{Timeline: 1, LSN: l.at}, asked, now); got != l.want {
					t.Errorf("probe %d, answered %v at %s: hung = %v, want %v", i, l.answered, l.at, got, l.want)
				}
			}
		})
	}
}

func TestOnlyAMissingAnswerIsSilence(t *testing.T) {
	tier.Quick(t)
	for name, tt := range map[string]struct {
		err  error
		want bool
	}{
		"an answer":                {nil, true},
		"a refusal":                {&pgconn.PgError{Code: "57P03"}, true},
		"the port is closed":       {fmt.Errorf("dial: %w", syscall.ECONNREFUSED), true},
		"there is no socket yet":   {fmt.Errorf("dial: %w", syscall.ENOENT), true},
		"the connection has ended": {io.ErrUnexpectedEOF, true},
		"the backlog is full":      {fmt.Errorf("dial: %w", syscall.EAGAIN), false},
		"the query timed out":      {fmt.Errorf("query: %w", context.DeadlineExceeded), false},
		"the probe timed out":      {errSilent, false},
	} {
		if got := showsLife(tt.err); got != tt.want {
			t.Errorf("%s: lives(%v) = %v, want %v", name, tt.err, got, tt.want)
		}
	}
}

func TestAssignmentsAreOrderedByTermAndNumber(t *testing.T) {
	tier.Quick(t)
	base := failover.Assignment{Term: 5, Number: 9, Epoch: 7, Phase: failover.PhaseElected}
	for name, tt := range map[string]struct {
		edit func(*failover.Assignment)
		want bool
	}{
		"the same":                       {func(*failover.Assignment) {}, false},
		"an older leader, a newer epoch": {func(a *failover.Assignment) { a.Term, a.Epoch = 4, 8 }, true},
		"the first of a newer leader":    {func(a *failover.Assignment) { a.Term, a.Number = 6, 1 }, false},
		"an earlier one":                 {func(a *failover.Assignment) { a.Number = 8 }, true},
		"a later one":                    {func(a *failover.Assignment) { a.Number = 10 }, false},
		"an older epoch":                 {func(a *failover.Assignment) { a.Epoch, a.Number = 6, 10 }, true},
	} {
		t.Run(name, func(t *testing.T) {
			a := base
			tt.edit(&a)
			if got := older(a, base); got != tt.want {
				t.Errorf("older(%+v, %+v) = %v, want %v", a, base, got, tt.want)
			}
		})
	}
}

func TestRequestsForALeaseAreRemembered(t *testing.T) {
	tier.Quick(t)
	var r requests
	for i := range uint64(200) {
		if got := r.add(100, i%2 == 0); got != i+1 {
			t.Fatalf("report %d has number %d", i+1, got)
		}
	}
	for seq, want := range map[uint64]bool{0: false, 1: false, 136: false, 137: true, 138: false, 199: true, 200: false, 201: false} {
		if at, got := r.sent(seq); got != want || (got && at != 100) {
			t.Errorf("sent(%d) = %v, %v, want %v", seq, at, got, want)
		}
	}
}

func TestAStartedServerHasTimeToAnswer(t *testing.T) {
	tier.Quick(t)
	var g startupGrace
	for i, step := range []struct {
		answered bool
		at       time.Duration
		want     bool
	}{
		{false, 5 * time.Second, false},
		{false, 14 * time.Second, false},
		{false, 15 * time.Second, true}, // the server has had enough time
		{true, 16 * time.Second, true},
		{true, 60 * time.Second, true},
		{false, 61 * time.Second, false}, // another server was started
		{true, 62 * time.Second, true},
	} {
		if got := g.ended(step.answered, step.at); got != step.want {
			t.Errorf("step %d: ended(%v, %v) = %v, want %v", i, step.answered, step.at, got, step.want)
		}
	}
}
