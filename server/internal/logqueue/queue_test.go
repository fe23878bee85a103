package logqueue

import (
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// An output takes lines only while it is open.
type output struct {
	open  chan struct{}
	lines []string
}

func (o *output) Write(line []byte) (int, error) {
	<-o.open
	o.lines = append(o.lines, string(line))
	return len(line), nil
}

func TestARecordIsWrittenBeforeTheCallReturns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		out := &output{open: make(chan struct{})}
		close(out.open)
		q := New(slog.New(slog.NewTextHandler(out, nil)))
		defer q.Close()
		log := q.Logger().With("node", "n1").WithGroup("g")
		log.Debug("hidden")
		log.Info("shown", "n", 1)
		if len(out.lines) != 1 || !strings.HasSuffix(out.lines[0], "msg=shown node=n1 g.n=1\n") {
			t.Errorf("the output has %q, want one line with the attributes", out.lines)
		}
	})
}

func TestAnOutputThatHangsDelaysOneCall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		out := &output{open: make(chan struct{})}
		q := New(slog.New(slog.NewTextHandler(out, nil)))
		began := time.Now()
		for i := range capacity + 7 {
			q.Logger().Info("record", "n", i)
		}
		if took := time.Since(began); took != writeLimit {
			t.Errorf("logging took %v, want %v", took, writeLimit)
		}
		close(out.open)
		q.Close()
		if len(out.lines) != capacity+1 || !strings.HasSuffix(out.lines[capacity], "messages=7\n") {
			t.Fatalf("the output has %d lines, want %d and the number of dropped ones", len(out.lines), capacity)
		}
		for i, line := range out.lines[:capacity] {
			if !strings.HasSuffix(line, fmt.Sprintf("n=%d\n", i)) {
				t.Fatalf("line %d is %q", i, line)
			}
		}
	})
}
