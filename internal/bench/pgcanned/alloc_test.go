package pgcanned_test

import (
	"bytes"
	"context"
	"math"
	"runtime"
	"testing"

	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/heliosdb/helios/internal/bench/pgcanned"
	"github.com/heliosdb/helios/internal/bench/rivals"
)

// The empty driver shows what database/sql and the values of the result allocate. Unlike durations,
// numbers of allocations are the same on every machine.
func TestTheDriverAddsNoAllocations(t *testing.T) {
	ctx := context.Background() // database/sql starts a goroutine for a context that can end
	c := pgcanned.NewCluster(2)
	mine, empty := openHelios(t, c), closing(t)(options(t, c).Empty(), nil)
	for name, tt := range map[string]struct{ mine, empty rivals.Operation }{
		"a read of one row": {mine.Read, empty.Read},
		"a write":           {mine.Write, empty.Write},
		"a transaction":     {mine.Transaction, empty.Transaction},
	} {
		t.Run(name, func(t *testing.T) {
			if got, want := allocations(t, ctx, tt.mine), allocations(t, ctx, tt.empty); got > want {
				t.Errorf("%s allocates %.0f objects, want the %.0f of the empty driver", name, got, want)
			}
		})
	}
}

// allocations returns how many objects a call of do allocates, after some warm-up calls.
func allocations(t *testing.T, ctx context.Context, do rivals.Operation) float64 {
	t.Helper()
	f := func() {
		if err := do(ctx, 0); err != nil {
			t.Fatal(err)
		}
		// database/sql starts a goroutine for each transaction. The runtime allocates a new one unless
		// an earlier one has ended.
		runtime.Gosched()
	}
	for range 10 {
		f()
	}
	// The probes allocate too, and on a busy machine more of them fall into a run. Some short run has none.
	least := math.Inf(1)
	for range 40 {
		least = min(least, testing.AllocsPerRun(25, f))
	}
	return least
}

func TestTheServerAllocatesNothing(t *testing.T) {
	conn := dial(t, pgcanned.NewCluster(1), "n1")
	answer := make([]byte, 1<<12)
	ask := func(question []byte) []byte {
		if _, err := conn.Write(question); err != nil {
			t.Fatal(err)
		}
		n, err := conn.Read(answer)
		if err != nil {
			t.Fatal(err)
		}
		return answer[:n]
	}
	ask(encode(t, &pgproto3.StartupMessage{ProtocolVersion: pgproto3.ProtocolVersion30}))
	ask(encode(t, &pgproto3.Parse{Name: "a", Query: readSQL}, &pgproto3.Sync{}))
	question := encode(t,
		&pgproto3.Bind{PreparedStatement: "a", Parameters: [][]byte{{7}}, ResultFormatCodes: []int16{1}},
		&pgproto3.Execute{}, &pgproto3.Sync{})
	if got := ask(question); !bytes.Contains(got, []byte(pgcanned.Name)) || !bytes.HasSuffix(got, []byte("Z\x00\x00\x00\x05I")) {
		t.Fatalf("answer %q, want a row and then ReadyForQuery", got)
	}
	if got := testing.AllocsPerRun(1000, func() { ask(question) }); got != 0 {
		t.Errorf("an answer allocates %.0f objects, want none", got)
	}
}

// encode returns the messages as a client sends them.
func encode(tb testing.TB, messages ...pgproto3.FrontendMessage) []byte {
	tb.Helper()
	var b []byte
	for _, m := range messages {
		var err error
		if b, err = m.Encode(b); err != nil {
			tb.Fatal(err)
		}
	}
	return b
}
