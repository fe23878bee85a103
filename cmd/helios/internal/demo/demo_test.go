package demo

import (
	"io"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/heliosdb/helios/cmd/helios/internal/cli"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

func TestVerdictOfADemo(t *testing.T) {
	tier.Quick(t)
	for name, tt := range map[string]struct {
		s    Summary
		well bool
	}{
		"nothing":                        {Summary{figures: figures{Reads: 1, Unknown: 3}}, true},
		"stale read":                     {Summary{figures: figures{Stale: 1}}, false},
		"lost write":                     {Summary{Lost: 1}, false},
		"lost write of the outsider":     {Summary{OutsideLost: 1}, false},
		"error":                          {Summary{figures: figures{Errors: 1}}, false},
		"two primaries":                  {Summary{DualAcks: 1}, false},
		"lost write, asynchronous":       {Summary{Lost: 2, OutsideLost: 3, Told: 2, mayLose: true}, true},
		"old write lost, asynchronous":   {Summary{Lost: 2, lostEarly: 1, mayLose: true}, false},
		"two primaries, asynchronous":    {Summary{DualAcks: 1, mayLose: true}, false},
		"stale read, asynchronous":       {Summary{figures: figures{Stale: 1}, mayLose: true}, false},
		"error of clients, asynchronous": {Summary{figures: figures{Errors: 1}, mayLose: true}, false},
	} {
		t.Run(name, func(t *testing.T) {
			if err := tt.s.verdict(); (err == nil) != tt.well {
				t.Errorf("verdict() = %v for %+v", err, tt.s)
			}
		})
	}
}

func TestReadIsStaleOnlyIfItMissedExistingRows(t *testing.T) {
	tier.Quick(t)
	for name, tt := range map[string]struct {
		kept []int64
		want bool
	}{
		"all missed rows were lost": {[]int64{1, 2, 3, 6}, false},
		"a missed row exists":       {[]int64{1, 2, 3, 5, 6}, true},
	} {
		t.Run(name, func(t *testing.T) {
			kept := map[int64]bool{}
			for _, n := range tt.kept {
				kept[n] = true
			}
			if got := (oldRead{saw: 3, acked: 5}).stale(kept); got != tt.want {
				t.Errorf("a read that saw 3 of 5, with %v there: stale = %v, want %v", tt.kept, got, tt.want)
			}
		})
	}
}

func TestDualAcknowledgementsAreCounted(t *testing.T) {
	tier.Quick(t)
	r := newTermRecorder()
	before := time.Now()
	r.acknowledged(1, before)
	r.acknowledged(2, before)
	r.acknowledged(1, before) // this write began before there was another primary
	if got := r.dualAcks(); got != 0 {
		t.Errorf("dualAcks() = %d for a write that began in time, want 0", got)
	}
	r.acknowledged(1, time.Now().Add(time.Millisecond))
	r.acknowledged(2, time.Now().Add(time.Millisecond))
	if got := r.dualAcks(); got != 1 {
		t.Errorf("dualAcks() = %d, want 1", got)
	}
	if got, err := r.after(t.Context(), 1); err != nil || got.timeline != 2 {
		t.Errorf("after(1) = %v, %v, want timeline 2", got, err)
	}
}

func TestTextOfASummary(t *testing.T) {
	tier.Quick(t)
	var out strings.Builder
	s := Summary{
		figures:   figures{Reads: 12, ReadsByNode: map[string]uint64{"n2": 7, "n1": 5}, Writes: 3, Errors: 2},
		Primaries: []string{"n1", "n2"}, GapMS: 123.4, FirstErrors: []string{"write: on fire", "read: flooded"},
	}
	pgtest.OK(t, s.write(&out, false))
	for _, want := range []string{"n1 5, n2 7", "write: on fire; read: flooded", "123 ms", "missing on n2"} {
		if !strings.Contains(out.String(), want) {
			t.Errorf("no %q in:\n%s", want, out.String())
		}
	}
}

func TestLineOfFiguresFitsIntoATerminal(t *testing.T) {
	tier.Quick(t)
	f := figures{ReadsByNode: map[string]uint64{"n1": 99999, "n2": 99999, "n3": 99999}, Writes: 99999}
	if line := f.line(time.Minute); len(line) >= 80 {
		t.Errorf("%d characters: %s", len(line), line)
	}
}

func TestSilentScreenWritesNothing(t *testing.T) {
	tier.Quick(t)
	var out strings.Builder
	s := newScreen(&out, true)
	s.say("hello")
	s.finish()
	if out.Len() > 0 {
		t.Errorf("it wrote %q", out.String())
	}
}

func TestWriteGapBeginsAtTheLastAcknowledgement(t *testing.T) {
	tier.Quick(t)
	var a acks
	start := time.Now()
	a.add(start)
	a.add(start.Add(time.Hour)) // before the fault
	a.forgetGaps()
	for _, after := range []time.Duration{61 * time.Minute, 64 * time.Minute, 65 * time.Minute} {
		a.add(start.Add(after))
	}
	if want := 3 * time.Minute; a.gap != want {
		t.Errorf("gap = %v, want %v", a.gap, want)
	}
}

func TestFileIsNotATerminal(t *testing.T) {
	tier.Quick(t)
	t.Setenv("TERM", "xterm")
	file, err := os.CreateTemp(t.TempDir(), "out")
	pgtest.OK(t, err)
	defer file.Close()
	if cli.IsTerminal(file) {
		t.Error("isTerminal of a file = true")
	}
	if s := newScreen(io.Discard, false); s.live {
		t.Error("newScreen treats a writer that is no file as a terminal")
	}
}
