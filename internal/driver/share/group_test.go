package share_test

import (
	"cmp"
	"context"
	"database/sql/driver"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/heliospgx"
	"github.com/heliosdb/helios/internal/testkit/pgfake"
	"github.com/heliosdb/helios/internal/testkit/stage"
)

// echo is a read that returns its argument and the name of the node. Some arguments have another effect.
const echo = "SELECT $1::text, name FROM echo"

// otherEcho is another text with the same answers.
const otherEcho = "SELECT $1::text, name FROM echo e"

const (
	twoConns = stage.Rare + "&pool_max_conns=2&max_dials=2"
	callers  = 8
	// slack is the time for which a group waits beyond a round trip.
	slack = 6 * time.Millisecond
)

// A crowd is a stage whose reads can be made to wait for a connection.
type crowd struct {
	*stage.Stage
	query func(ctx context.Context, text string, arg any) pgx.Row
}

// playCrowd calls f on a primary and a replica, after echo has become a trusted text.
func playCrowd(t *testing.T, params string, f func(c *crowd), options ...helios.ClusterOption) {
	t.Helper()
	stage.Play(t, 2, twoConns+params, func(s *stage.Stage) {
		c := newCrowd(s)
		c.train(s.Context())
		f(c)
	}, options...)
}

func newCrowd(s *stage.Stage) *crowd {
	s.HandleQuery(answerEcho)
	return &crowd{s, func(ctx context.Context, text string, arg any) pgx.Row { return s.DB.QueryRowContext(ctx, text, arg) }}
}

func answerEcho(q pgfake.Query) (pgfake.Reply, bool) {
	if q.SQL != echo && q.SQL != otherEcho {
		return pgfake.Reply{}, false
	}
	arg := ""
	if !q.Describing {
		arg = string(q.Args[0].Data)
	}
	reply := pgfake.Row(arg, q.Node.Name)
	switch arg {
	case "fail":
		reply.Fault = pgfake.Fail("22012", "division by zero")
	case "wait":
		reply.Delay = time.Second
	case "huge":
		for range 10_000 {
			reply.Rows = append(reply.Rows, reply.Rows[0])
		}
	}
	return reply, true
}

// usePgx makes the crowd read through heliospgx.
func (c *crowd) usePgx() {
	pool, err := heliospgx.FromDB(c.DB)
	if err != nil {
		c.Fatal(err)
	}
	c.query = func(ctx context.Context, text string, arg any) pgx.Row { return pool.QueryRow(ctx, text, arg) }
}

// prepare makes both connections to a node prepare the reads.
func (c *crowd) prepare(ctx context.Context) {
	for _, text := range []string{echo, otherEcho} {
		c.read(ctx, text, "x") // the look-up of its names
		var both sync.WaitGroup
		for range 3 { // until both connections exist and have prepared it
			both.Go(func() { c.read(ctx, text, "x") })
			both.Go(func() { c.read(ctx, text, "x") })
			both.Wait()
		}
	}
}

// train repeats the reads until the driver knows their speed.
func (c *crowd) train(ctx context.Context) {
	c.prepare(ctx)
	for range 4 {
		c.together(func(i int) reading { return c.read(ctx, []string{echo, otherEcho}[i%2], "x") })
		c.Pass(5 * stage.Trip)
	}
	c.Pass(time.Second)
	c.together(func(int) reading { return c.read(ctx, echo, "x") }) // the next measurement of a round trip is a second away
	c.Pass(10 * stage.Trip)
	c.ResetLog()
}

// A reading is the result of one read.
type reading struct {
	value, node string
	err         error
	took        time.Duration
}

func (c *crowd) read(ctx context.Context, text string, arg any) (r reading) {
	begun := time.Now()
	r.err = c.query(ctx, text, arg).Scan(&r.value, &r.node)
	r.took = time.Since(begun)
	return r
}

// together occupies both connections of the node for one round trip, and calls f for each of the callers in
// order. Caller 0 is the leader. together returns their results.
func (c *crowd) together(f func(i int) reading) []reading {
	var all sync.WaitGroup
	for _, node := range c.Nodes() {
		for range 2 {
			all.Go(func() { c.DB.ExecContext(helios.Node(c.Context(), node.Address()), stage.Where) })
		}
	}
	results := make([]reading, callers)
	for i := range results {
		synctest.Wait()
		all.Go(func() { results[i] = f(i) })
	}
	all.Wait()
	return results
}

// numbered is a read whose argument is the number of its caller.
func (c *crowd) numbered(i int) reading { return c.read(c.Context(), echo, fmt.Sprint(i)) }

// except is like numbered, but calls f for one of the callers.
func (c *crowd) except(odd int, f func() reading) []reading {
	return c.together(func(i int) reading {
		if i == odd {
			return f()
		}
		return c.numbered(i)
	})
}

// wantAnswers checks that each caller except odd has got its own answer from the replica, within the time limit.
func (c *crowd) wantAnswers(results []reading, odd int, limit time.Duration) {
	c.Helper()
	for i, r := range results {
		if i != odd && (r.err != nil || r.value != fmt.Sprint(i) || r.node != "n2" || r.took > limit) {
			c.Errorf("read %d = %+v, want its own answer from n2 within %v", i, r, limit)
		}
	}
}

// count returns how often the nodes have executed statements that contain part.
func (c *crowd) count(part string) int { return strings.Count(c.Told(), part) }

// Times for all callers, of which the first round trip is the wait for a connection.
const (
	shared = 2 * stage.Trip
	alone  = (1 + callers/2) * stage.Trip
)

func TestWaitingReadsShareOneRoundTrip(t *testing.T) {
	playCrowd(t, "", func(c *crowd) {
		before := c.Driver.Stats().SharedReads
		c.wantAnswers(c.together(c.numbered), -1, shared)
		c.usePgx()
		c.wantAnswers(c.together(c.numbered), -1, shared)
		if got := c.Driver.Stats().SharedReads - before; got != 2*callers {
			c.Errorf("SharedReads has grown by %d, want %d", got, 2*callers)
		}
		if got := c.count("FROM echo"); got != 2*callers {
			c.Errorf("%d executions, want %d", got, 2*callers)
		}
	})
}

func TestReadsShareRoundTripsOnASingleServer(t *testing.T) {
	stage.Play(t, 1, twoConns, func(s *stage.Stage) {
		c := newCrowd(s)
		c.prepare(s.Context())
		for range 60 { // for several seconds, in which the check of the names becomes old
			c.together(c.numbered)
			c.Pass(stage.Trip)
		}
		before := c.Driver.Stats().SharedReads
		for range 30 {
			for i, r := range c.together(c.numbered) {
				if r.err != nil || r.value != fmt.Sprint(i) {
					c.Fatalf("read %d = %+v, want its own answer", i, r)
				}
			}
		}
		if got := c.Driver.Stats().SharedReads - before; got < 25*callers {
			c.Errorf("%d of %d reads have shared a round trip, want nearly all", got, 30*callers)
		}
	})
}

func TestReadsThatShareNoRoundTrip(t *testing.T) {
	for name, tt := range map[string]struct{ params, text string }{
		"switched off":          {"&share_reads=off", echo},
		"no catalog":            {"&target_session_attrs=primary", echo},
		"unnamed statements":    {"&default_query_exec_mode=exec", echo},
		"a text with locks":     {"", "SELECT $1::text, name FROM echo FOR SHARE"},
		"a text that is slow":   {"", "SELECT $1::text, name FROM slow"},
		"a text with settings":  {"", "SELECT $1::text, setting FROM pg_settings"},
		"a text with many rows": {"", "SELECT $1::text, name FROM large"},
	} {
		t.Run(name, func(t *testing.T) {
			playCrowd(t, tt.params, func(c *crowd) {
				slow, large := pgfake.Row("", ""), pgfake.Row("", strings.Repeat("x", 9000))
				slow.Delay = 2 * time.Millisecond
				c.Handle("SELECT $1::text, name FROM slow", slow)
				c.Handle("SELECT $1::text, name FROM large", large)
				c.Handle("SELECT $1::text, setting FROM pg_settings", pgfake.Row("", ""))
				c.Handle("SELECT $1::text, name FROM echo FOR SHARE", pgfake.Row("", ""))
				for range 3 {
					if last := c.together(func(int) reading { return c.read(c.Context(), tt.text, "x") })[callers-1]; last.err != nil || last.took < alone {
						c.Errorf("the last read = %+v, want it to take at least %v", last, alone)
					}
					c.Pass(5 * stage.Trip)
				}
			})
		})
	}
}

func TestTheFirstGroupOfANodeWaitsForItsRoundTripTime(t *testing.T) {
	playCrowd(t, "", func(c *crowd) {
		onPrimary := helios.Primary(c.Context())
		c.prepare(onPrimary)
		c.ResetLog()
		c.together(func(int) reading { return c.read(onPrimary, echo, "x") })
		if got := c.count("FROM echo"); got != callers {
			c.Errorf("%d executions, want %d: no group may give up before its answer can arrive", got, callers)
		}
	})
}

func TestCommentsDoNotMakeATextNew(t *testing.T) {
	playCrowd(t, "", func(c *crowd) {
		c.wantAnswers(c.together(func(i int) reading {
			return c.read(c.Context(), fmt.Sprintf("%s /*traceparent='%d'*/", echo, i), fmt.Sprint(i))
		}), -1, shared+stage.Trip) // one more to prepare all texts
	})
}

func TestAnErrorInAGroupReachesOnlyItsCaller(t *testing.T) {
	for _, odd := range []int{0, 3, callers - 1} {
		playCrowd(t, "", func(c *crowd) {
			results := c.except(odd, func() reading { return c.read(c.Context(), otherEcho, "fail") })
			c.WantCode("the read that fails", results[odd].err, "22012")
			c.wantAnswers(results, odd, alone+2*stage.Trip)
			c.wantAnswers(c.together(c.numbered), -1, shared)
		})
	}
}

func TestAReadThatWaitsDelaysItsGroupOnlyForAMoment(t *testing.T) {
	playCrowd(t, "", func(c *crowd) {
		var waiting sync.WaitGroup
		defer waiting.Wait()
		wait := func() reading {
			waiting.Go(func() {
				if r := c.read(c.Context(), otherEcho, "wait"); r.err != nil || r.value != "wait" {
					c.Errorf("the read that waits = %+v", r)
				}
			})
			return reading{}
		}
		results := c.except(callers-1, wait)
		c.wantAnswers(results, callers-1, shared+slack+2*callers*stage.Trip) // alone, and partly on one connection
		first := slices.MinFunc(results[:callers-1], func(a, b reading) int { return cmp.Compare(a.took, b.took) })
		if want := shared + slack + stage.Trip; first.took > want {
			c.Errorf("the first answer came after %v, want at most %v", first.took, want)
		}
		// While that read still waits with one connection, its text joins no group.
		c.wantAnswers(c.except(callers-1, wait), callers-1, shared+stage.Trip)
	})
}

func TestAHugeResultLeavesItsGroup(t *testing.T) {
	playCrowd(t, "", func(c *crowd) {
		rows := 0
		results := c.except(3, func() reading {
			all, err := c.DB.QueryContext(c.Context(), otherEcho, "huge")
			if err != nil {
				return reading{err: err}
			}
			defer all.Close()
			for all.Next() {
				rows++
			}
			return reading{err: all.Err()}
		})
		c.wantAnswers(results, 3, alone+2*stage.Trip)
		if rows != 10_001 || results[3].err != nil {
			c.Errorf("the huge result has %d rows, %v, want 10001", rows, results[3].err)
		}
	})
}

func TestAContextThatEndsAffectsOnlyItsRead(t *testing.T) {
	for name, tt := range map[string]struct {
		odd          int
		after, limit time.Duration
	}{
		"a member that waits":   {3, stage.Trip / 2, shared},
		"a member that is sent": {3, stage.Trip * 3 / 2, shared},
		"a leader that waits":   {0, stage.Trip / 2, shared},
		"a leader that is sent": {0, stage.Trip * 3 / 2, alone + stage.Trip},
	} {
		t.Run(name, func(t *testing.T) {
			playCrowd(t, "", func(c *crowd) {
				results := c.except(tt.odd, func() reading {
					ctx, cancel := context.WithTimeout(c.Context(), tt.after)
					defer cancel()
					arg := []byte("mine")
					defer clear(arg) // the race detector finds a later use
					return c.read(ctx, echo, arg)
				})
				if r := results[tt.odd]; !errors.Is(r.err, context.DeadlineExceeded) || r.took != tt.after {
					c.Errorf("the read whose context ends = %+v, want DeadlineExceeded after %v", r, tt.after)
				}
				c.wantAnswers(results, tt.odd, tt.limit)
				c.wantAnswers(c.together(c.numbered), -1, shared)
			})
		})
	}
}

// A panicker is an argument that cannot be encoded.
type panicker struct{}

func (panicker) Value() (driver.Value, error) { panic("no value") }

func TestAnInvalidArgumentAffectsOnlyItsRead(t *testing.T) {
	for _, odd := range []int{0, 3} {
		playCrowd(t, "", func(c *crowd) {
			c.usePgx()
			results := c.except(odd, func() (r reading) {
				defer func() { r.value = fmt.Sprint(recover()) }()
				return c.read(c.Context(), otherEcho, panicker{})
			})
			if got := results[odd].value; got != "no value" {
				c.Errorf("the caller has recovered %q, want its own panic", got)
			}
			c.wantAnswers(results, odd, shared)
		})
	}
}

type slowValuer struct{}

func (slowValuer) Value() (driver.Value, error) {
	time.Sleep(3 * time.Second)
	return "slow", nil
}

func TestSlowCodeOfOneCallerDelaysNoOther(t *testing.T) {
	for _, odd := range []int{0, 3} {
		playCrowd(t, "", func(c *crowd) {
			results := c.except(odd, func() reading { return c.read(c.Context(), echo, slowValuer{}) })
			if r := results[odd]; r.err != nil || r.value != "slow" || r.took > 3*time.Second+alone {
				c.Errorf("the slow read = %+v, want its answer after one call of its Valuer", r)
			}
			c.wantAnswers(results, odd, shared)
		})
	}
}

func TestAGroupSurvivesTheLossOfItsConnection(t *testing.T) {
	playCrowd(t, "", func(c *crowd) {
		c.Node(2).Inject(echo, 1, pgfake.Fault{Then: pgfake.Cut})
		for i, r := range c.together(c.numbered) {
			if r.err != nil || r.value != fmt.Sprint(i) {
				c.Errorf("read %d = %+v", i, r)
			}
		}
	})
}

func TestAGroupPreparesAVoidStatementAgain(t *testing.T) {
	playCrowd(t, "", func(c *crowd) {
		void := &pgfake.Error{Code: "0A000", Routine: "RevalidateCachedQuery"}
		c.Node(2).Inject(otherEcho, 1, pgfake.Fault{Err: void, AtBind: true})
		c.wantAnswers(c.except(3, func() reading { return c.read(c.Context(), otherEcho, "3") }), -1, alone+3*stage.Trip)
		c.wantAnswers(c.together(c.numbered), -1, shared)
	})
}

func TestManyCheapReadsUseFewConnections(t *testing.T) {
	const conns, clients, reads = 16, 64, 200
	stage.Play(t, 2, fmt.Sprintf("%s&pool_max_conns=%d", stage.Rare, conns), func(s *stage.Stage) {
		c, before := newCrowd(s), s.Trips()
		var all sync.WaitGroup
		for i := range clients {
			all.Go(func() {
				time.Sleep(time.Duration(i) * stage.Trip / clients)
				for range reads {
					if r := c.numbered(i); r.err != nil || r.value != fmt.Sprint(i) {
						c.Errorf("read %d = %+v", i, r)
					}
				}
			})
		}
		all.Wait()
		if size := clients * reads / (s.Trips() - before); size <= 2*clients/conns {
			c.Errorf("%d reads in a round trip, want more than twice the callers of a connection", size)
		}
	}, helios.WithLogger(slog.New(slog.DiscardHandler)))
}

// Parts of the driver's queries before and after a read.
const (
	proofQuery = "pg_last_xact_replay_timestamp(), pg_catalog.current_setting('transaction_isolation')"
	boundQuery = "pg_snapshot_xmin("
)

// newSessions returns a session for each caller.
func (c *crowd) newSessions() (sessions []context.Context) {
	for range callers {
		sessions = append(sessions, c.NewSession())
	}
	return sessions
}

// writers returns a session for each caller, which has just written. The replica stops its replay after the
// first sessions, whose number is replayed.
func (c *crowd) writers(replayed int) []context.Context {
	c.Handle("UPDATE t*", pgfake.Reply{})
	sessions := c.newSessions()
	for i := range sessions {
		if i == replayed {
			c.Node(2).StopReplay()
		}
		c.Exec(sessions[i], c.DB, "UPDATE t SET n = 1")
	}
	c.ResetLog()
	return sessions
}

// rareChecks keeps the catalog from asking the replica, whose answer would spare the reads their proof.
const rareChecks = "&track=all"

func TestOneProofAndOnePositionServeAGroup(t *testing.T) {
	playCrowd(t, rareChecks, func(c *crowd) {
		sessions := c.writers(callers)
		c.wantAnswers(c.together(func(i int) reading { return c.read(sessions[i], echo, fmt.Sprint(i)) }), -1, shared)
		if proofs, bounds := c.count(proofQuery), c.count(boundQuery); proofs != 1 || bounds != 1 {
			c.Errorf("%d proofs and %d positions, want one of each; log:\n%s", proofs, bounds, c.Told())
		}
	})
}

func TestOnlyTheReadsThatNeedMoreLeaveAReplicaThatIsBehind(t *testing.T) {
	playCrowd(t, "", func(c *crowd) {
		const replayed = 5
		sessions := c.writers(replayed)
		results := c.together(func(i int) reading { return c.read(sessions[i], echo, fmt.Sprint(i)) })
		c.wantAnswers(results[:replayed], -1, shared)
		for _, r := range results[replayed:] {
			if r.err != nil || r.node != "n1" {
				c.Errorf("a read that needs more than the replica has = %+v, want an answer of the primary", r)
			}
		}
	})
}

func TestAProofInTheSnapshotOfAGroupDoesNotCount(t *testing.T) {
	repeatable := helios.WithAfterConnect(func(ctx context.Context, conn *pgx.Conn) error {
		_, err := conn.Exec(ctx, "SET default_transaction_isolation = 'repeatable read'")
		return err
	})
	playCrowd(t, rareChecks, func(c *crowd) {
		sessions := c.writers(callers)
		c.wantAnswers(c.together(func(i int) reading { return c.read(sessions[i], echo, fmt.Sprint(i)) }), -1, alone+stage.Trip)
		if got := c.count("FROM echo"); got != 2*callers {
			c.Errorf("%d executions, want each of %d reads in the group and again alone", got, callers)
		}
	}, repeatable)
}

func TestASessionKeepsWhatItHasReadInAGroup(t *testing.T) {
	playCrowd(t, "", func(c *crowd) {
		c.writers(callers)
		sessions := c.newSessions()
		c.wantAnswers(c.together(func(i int) reading { return c.read(sessions[i], echo, fmt.Sprint(i)) }), -1, shared)
		for i, ctx := range sessions {
			if got, want := stage.TokenOf(ctx).LSN, c.Node(2).Position().LSN; got < want {
				c.Errorf("session %d is at %v after its read, want %v", i, got, want)
			}
		}
	})
}

func TestTheSessionsOfAGroupStayOnTheirReplica(t *testing.T) {
	playCrowd(t, "", func(c *crowd) {
		c.Stall()
		sessions := c.newSessions()
		for range 3 {
			c.wantAnswers(c.together(func(i int) reading { return c.read(sessions[i], echo, fmt.Sprint(i)) }), -1, shared)
		}
	})
}

func TestTheReadsOfAGroupAreCounted(t *testing.T) {
	playCrowd(t, "", func(c *crowd) {
		onPrimary := helios.Primary(c.Context())
		c.train(onPrimary)
		const others = 2 // the reads that occupy the connections
		before := c.Driver.Stats()
		last := c.together(func(int) reading { return c.read(onPrimary, echo, "x") })[callers-1]
		after := c.Driver.Stats()
		reads, requested := after.Reads["n1:5432"]-before.Reads["n1:5432"], after.PrimaryReads["requested"]-before.PrimaryReads["requested"]
		if last.took != shared || reads != callers+others || requested != reads {
			c.Errorf("after %v: %d reads on the primary, %d requested, want %d in %v", last.took, reads, requested, callers+others, shared)
		}
	})
}

// upperCodec decodes text in upper case.
type upperCodec struct{ pgtype.TextCodec }

type upperPlan struct{}

type upperText struct{ s string }

func (upperCodec) PlanScan(*pgtype.Map, uint32, int16, any) pgtype.ScanPlan { return upperPlan{} }

func (upperPlan) Scan(src []byte, target any) error {
	target.(*upperText).s = strings.ToUpper(string(src))
	return nil
}

func TestReadsOfACrowdUseTheTypesOfTheConnection(t *testing.T) {
	register := helios.WithAfterConnect(func(_ context.Context, conn *pgx.Conn) error {
		conn.TypeMap().RegisterType(&pgtype.Type{Name: "text", OID: pgtype.TextOID, Codec: upperCodec{}})
		return nil
	})
	playCrowd(t, "", func(c *crowd) {
		c.usePgx()
		for _, r := range c.together(func(int) reading {
			var text upperText
			err := c.query(c.Context(), echo, "small").Scan(&text, nil)
			return reading{value: text.s, err: err}
		}) {
			if r.err != nil || r.value != "SMALL" {
				c.Errorf("read = %+v, want the result of the registered codec", r)
			}
		}
	}, register)
}

// An echoTracer counts the executions of echo that have begun and ended.
type echoTracer struct{ ended atomic.Int64 }

type echoKey struct{}

func (*echoTracer) TraceQueryStart(ctx context.Context, conn *pgx.Conn, data pgx.TraceQueryStartData) context.Context {
	return context.WithValue(ctx, echoKey{}, conn != nil && data.SQL == echo)
}

func (e *echoTracer) TraceQueryEnd(ctx context.Context, _ *pgx.Conn, data pgx.TraceQueryEndData) {
	if ctx.Value(echoKey{}) == true && data.CommandTag.String() == "SELECT 1" {
		e.ended.Add(1)
	}
}

func TestTracersSeeEachReadOfAGroup(t *testing.T) {
	var ours atomic.Int64
	theirs := &echoTracer{}
	playCrowd(t, "", func(c *crowd) {
		ours.Store(0)
		theirs.ended.Store(0)
		c.wantAnswers(c.together(c.numbered), -1, shared)
		if ours.Load() != callers || theirs.ended.Load() != callers {
			c.Errorf("the tracers have seen %d and %d reads, want %d", ours.Load(), theirs.ended.Load(), callers)
		}
	}, helios.WithPgxTracer(theirs), helios.WithTracer(func(_ context.Context, x helios.Execution) {
		if x.SQL == echo && x.Attempts == 1 && x.Node == "n2:5432" && x.Waited == stage.Trip {
			ours.Add(1)
		}
	}))
}

func TestClosingEndsTheReadsOfAGroup(t *testing.T) {
	for _, after := range []time.Duration{stage.Trip / 2, stage.Trip * 3 / 2} {
		playCrowd(t, "", func(c *crowd) {
			time.AfterFunc(after, c.Engine().Close)
			for _, r := range c.together(c.numbered) {
				c.WantError("a read", r.err, helios.ErrClosed)
			}
		})
	}
}

func TestAGroupOnThePrimaryDoesNotAskForTheDefaults(t *testing.T) {
	playCrowd(t, "&pooler=transaction&consistency=global&catch_up=1s", func(c *crowd) {
		c.train(helios.Primary(c.Context()))
		c.Node(2).StopReplay()
		c.CommitElsewhere()
		c.ResetLog()
		for _, r := range c.together(c.numbered) {
			if r.err != nil || r.node != "n1" {
				c.Errorf("read = %+v, want an answer of n1", r)
			}
		}
		for _, text := range c.Node(1).Statements() {
			if strings.Contains(text, "pg_db_role_setting") {
				c.Errorf("the primary has executed %s", text)
			}
		}
	})
}
