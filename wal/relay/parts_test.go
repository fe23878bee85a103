package relay

import (
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/heliosdb/helios/internal/relay/replication"
	"github.com/heliosdb/helios/internal/testkit/must"
	"github.com/heliosdb/helios/wal"
)

func TestAgeIsThatOfTheNextByte(t *testing.T) {
	var m arrivals
	start := time.Unix(1000, 0)
	at := func(ms int) time.Time { return start.Add(time.Duration(ms) * time.Millisecond) }
	if got := m.age(0, at(5)); got != 0 {
		t.Errorf("the age before WAL has arrived is %v, want 0", got)
	}
	m.arrived(100, at(0))
	m.arrived(150, at(0)) // within the resolution
	m.arrived(200, at(10))
	m.arrived(300, at(20))
	for position, want := range map[wal.LSN]int{0: 30, 99: 30, 149: 30, 150: 20, 199: 20, 200: 10, 299: 10, 300: 0, 1000: 0} {
		if got := m.age(position, at(30)); got != time.Duration(want)*time.Millisecond {
			t.Errorf("the age of %d is %v, want %d ms", position, got, want)
		}
	}
	if got := m.age(0, start.Add(-time.Hour)); got != 0 {
		t.Errorf("the age is %v when the clock has gone back, want 0", got)
	}
	m.forget()
	if got := m.age(0, at(30)); got != 0 {
		t.Errorf("the age after forget is %v, want 0", got)
	}
}

func TestTruncatedWALHasNoAge(t *testing.T) {
	start := time.Unix(1000, 0)
	for name, many := range map[string]int{"few": 10, "wrapped": maxArrivals + 100} {
		var m arrivals
		for i := range many {
			m.arrived(wal.LSN(i+1)*100, start.Add(time.Duration(i)*10*time.Millisecond))
		}
		fork := wal.LSN(many-5)*100 + 50
		m.truncate(fork)
		now := start.Add(time.Duration(many) * 10 * time.Millisecond)
		if got := m.age(fork, now); got != 0 {
			t.Errorf("%s: the age at the fork is %v, want none", name, got)
		}
		if got, want := m.age(fork-1, now), 50*time.Millisecond; got != want {
			t.Errorf("%s: the byte before the fork is %v old, want %v", name, got, want)
		}
		// The new branch arrives more slowly than the old one did.
		m.arrived(fork+10, now)
		for position, want := range map[wal.LSN]int{fork - 200: 80, fork - 1: 60, fork: 10, fork + 9: 10, fork + 10: 0} {
			if got := m.age(position, now.Add(10*time.Millisecond)); got != time.Duration(want)*time.Millisecond {
				t.Errorf("%s: the age of fork%+d is %v, want %v", name, int64(position)-int64(fork), got, time.Duration(want)*time.Millisecond)
			}
		}
	}
}

func TestNumberOfArrivalsIsLimited(t *testing.T) {
	var m arrivals
	start := time.Unix(1000, 0)
	const many = 3 * maxArrivals
	for i := range many {
		m.arrived(wal.LSN(i+1), start.Add(time.Duration(i)*time.Millisecond))
	}
	now := start.Add(many * time.Millisecond)
	if got, want := m.age(0, now), maxArrivals*time.Millisecond; got != want {
		t.Errorf("the age of the oldest WAL is %v, want that of the oldest arrival, %v", got, want)
	}
	if got, want := m.age(many-10, now), 10*time.Millisecond; got != want {
		t.Errorf("the age of the tenth from the end is %v, want %v", got, want)
	}
	if len(m.ring) != maxArrivals {
		t.Errorf("there are %d arrivals, want %d", len(m.ring), maxArrivals)
	}
}

func FuzzPositions(f *testing.F) {
	f.Add(encodePositions(nil))
	f.Add(encodePositions([]position{{"s1", 3, Confirmation{30, 20, 10}}, {"", 0, Confirmation{}}}))
	f.Fuzz(func(t *testing.T, text []byte) {
		of, err := parsePositions(text)
		if err != nil {
			if !errors.Is(err, errPositions) {
				t.Fatalf("parsePositions: %v, want errPositions", err)
			}
			return
		}
		if again := encodePositions(of); !slices.Equal(again, text) {
			t.Fatalf("% x is parsed as %v, which is encoded as % x", text, of, again)
		}
	})
}

func TestPositionsMessageIsLimited(t *testing.T) {
	of := make([]position, maxPositions+7)
	for i := range of {
		of[i] = position{strings.Repeat("n", 300), 1, Confirmation{1, 2, 3}}
	}
	got, err := parsePositions(encodePositions(of))
	if err != nil || len(got) != maxPositions || len(got[0].name) != 255 {
		t.Errorf("a message with %d standbys is parsed as %d, %v; want %d", len(of), len(got), err, maxPositions)
	}
	for name, text := range map[string]string{
		"empty": "", "half a count": "\x00", "too many": "\xff\xff", "no standby": "\x00\x01", "half a standby": "\x00\x01\x05abc",
		"more than was counted": "\x00\x00x",
	} {
		if _, err := parsePositions([]byte(text)); !errors.Is(err, errPositions) {
			t.Errorf("%s: %v, want %v", name, err, errPositions)
		}
	}
}

// branchOf returns a branch on the given timeline, with these lines in its history file.
func branchOf(t *testing.T, now wal.Timeline, lines ...string) *branch {
	t.Helper()
	var file []byte
	if len(lines) > 0 {
		file = []byte(strings.Join(lines, "\n") + "\n")
	}
	b, err := newBranch(replication.Identity{System: "1", Timeline: now, SegmentSize: 1 << 20}, file)
	must.OK(t, err)
	return b
}

func TestBranchHasASpanForEachTimeline(t *testing.T) {
	b := branchOf(t, 7, "# a comment", "", "1\t0/500000\tno recovery target specified", "3\t0/512345\tbefore 2000-01-01", "4\t0/512345\t", "5 0/900000 x")
	spans := []span{{1, 0, 0x500000}, {3, 0x500000, 0x512345}, {4, 0x512345, 0x512345}, {5, 0x512345, 0x900000}, {7, 0x900000, noEnd}}
	if !slices.Equal(b.spans, spans) {
		t.Fatalf("the spans are %v, want %v", b.spans, spans)
	}
	for i, s := range spans {
		if got, ok := b.span(s.timeline); !ok || got != s {
			t.Errorf("span(%s) = %v, %v; want %v", s.timeline, got, ok, s)
		}
		want := wal.Position{}
		if i+1 < len(spans) {
			want = wal.Position{Timeline: spans[i+1].timeline, LSN: s.end}
		}
		if got := b.after(s.timeline); got != want {
			t.Errorf("after(%s) = %v, want %v", s.timeline, got, want)
		}
	}
	for _, other := range []wal.Timeline{0, 2, 6, 8} {
		if _, ok := b.span(other); ok || b.after(other) != (wal.Position{}) {
			t.Errorf("timeline %s is part of the branch, want it not to be", other)
		}
	}
	for at, want := range map[wal.LSN]wal.Timeline{0: 1, 0x4fffff: 1, 0x500000: 3, 0x512344: 3, 0x512345: 5, 0x8fffff: 5, 0x900000: 7, noEnd - 1: 7} {
		if got := b.at(at); got != want {
			t.Errorf("at(%s) = %s, want %s", at, got, want)
		}
	}
	for at, want := range map[wal.LSN][]wal.Timeline{
		0x100000: {1}, 0x4fffff: {1},
		0x500000: {5, 4, 3}, 0x512344: {5, 4, 3}, // all of these timelines began in this segment, so their files have a copy of its beginning
		0x512345: {5}, 0x5fffff: {5}, 0x8fffff: {5}, 0x900000: {7},
	} {
		if got := b.owners(at); !slices.Equal(got, want) {
			t.Errorf("owners(%s) = %v, want %v", at, got, want)
		}
	}
	if b.timeline() != 7 || string(b.files[7]) == "" {
		t.Errorf("the branch is on timeline %s, with the history %q", b.timeline(), b.files[7])
	}
}

func TestFork(t *testing.T) {
	one := branchOf(t, 1)
	two := branchOf(t, 2, "1 0/500000 x")
	for name, tt := range map[string]struct {
		a, b *branch
		want wal.LSN
	}{
		"equal, with one timeline":                 {one, branchOf(t, 1), noEnd},
		"equal, with two timelines":                {two, branchOf(t, 2, "1 0/500000 another reason"), noEnd},
		"one continues the other":                  {two, one, 0x500000},
		"two timelines later":                      {branchOf(t, 3, "1 0/500000 x", "2 0/600000 x"), two, 0x600000},
		"two timelines later than the first":       {branchOf(t, 3, "1 0/500000 x", "2 0/600000 x"), one, 0x500000},
		"same timeline number, other switch point": {two, branchOf(t, 2, "1 0/400000 x"), 0x400000},
		"two branches with one switch point":       {two, branchOf(t, 3, "1 0/500000 x"), 0x500000},
		"one forks before the other":               {branchOf(t, 3, "1 0/500000 x", "2 0/600000 x"), branchOf(t, 4, "1 0/450000 x"), 0x450000},
		"different second timelines":               {branchOf(t, 4, "1 0/500000 x", "2 0/600000 x"), branchOf(t, 4, "1 0/500000 x", "3 0/550000 x"), 0x500000},
		"different start of the third timeline":    {branchOf(t, 3, "1 0/500000 x", "2 0/600000 x"), branchOf(t, 3, "1 0/500000 x", "2 0/580000 x"), 0x580000},
		"nothing in common":                        {branchOf(t, 5), branchOf(t, 6), 0},
		"a history without the first timeline":     {branchOf(t, 2), two, 0},
	} {
		if got := tt.a.fork(tt.b); got != tt.want {
			t.Errorf("%s: the fork is at %s, want %s", name, got, tt.want)
		}
		if got := tt.b.fork(tt.a); got != tt.want {
			t.Errorf("%s, in reverse order: the fork is at %s, want %s", name, got, tt.want)
		}
	}
}

func TestNewBranchRefusesInvalidHistory(t *testing.T) {
	for name, file := range map[string]string{
		"newer timeline": "5 0/500000 x", "out of order": "2 0/500000 x\n1 0/600000 x", "garbage": "what is this",
	} {
		if b, err := newBranch(replication.Identity{Timeline: 3, SegmentSize: 1 << 20}, []byte(file)); err == nil {
			t.Errorf("%s: %+v, want an error", name, b.spans)
		}
	}
}

// If a copy of a branch switches to the next timeline, the original does not change.
func TestReadDoesNotChangeCopiesOfTheBranch(t *testing.T) {
	old := branchOf(t, 2, "1 0/500000 x")
	files := maps.Clone(old.files)
	next := *old
	must.OK(t, next.read(3, []byte("1 0/500000 x\n2 0/600000 x\n")))
	if old.timeline() != 2 || len(old.spans) != 2 || len(old.files) != len(files) {
		t.Errorf("the original branch was changed to %+v", old)
	}
	if next.timeline() != 3 || len(next.spans) != 3 || len(next.files) != 2 {
		t.Errorf("the copy is %+v, want 3 timelines and 2 history files", next)
	}
}

func TestSlotIsUsedByOneSession(t *testing.T) {
	s := newSlots()
	var saved []string
	s.load(map[string]wal.LSN{"old": 500}, func(of map[string]wal.LSN) error {
		saved = append(saved, fmt.Sprint(of))
		return nil
	})
	create := func(name string, at wal.LSN, temporary bool, session uint32, want bool) {
		t.Helper()
		if made, err := s.create(name, at, temporary, session); made != want || err != nil {
			t.Errorf("create(%s) = %v, %v; want %v", name, made, err, want)
		}
	}
	create("a", 700, false, 1, true)
	create("a", 900, false, 2, false)
	create("old", 900, false, 2, false)
	create("t", 100, true, 1, true)
	if want := []string{"map[a:0/2BC old:0/1F4]"}; !slices.Equal(saved, want) {
		t.Errorf("the slots were saved as %v, want %v without the temporary one", saved, want)
	}
	if got := s.oldest(); got != 100 {
		t.Errorf("oldest() = %s, want the position of t", got)
	}
	for _, tt := range []struct {
		name          string
		session, want uint32
	}{{"a", 1, 0}, {"a", 1, 0}, {"a", 2, 1}, {"t", 2, 1}, {"new", 2, 0}, {"new", 3, 2}} {
		if got := s.take(tt.name, tt.session); got != tt.want {
			t.Errorf("session %d takes %s: owner %d, want %d", tt.session, tt.name, got, tt.want)
		}
	}
	s.confirm("a", 800)
	s.confirm("a", 0)
	s.confirm("nobody", 900)
	if at, ok := s.read("a"); at != 800 || !ok {
		t.Errorf("a is at %s, %v; want 800", at, ok)
	}
	if _, owner, _ := s.drop("a", 2); owner != 1 {
		t.Errorf("session 2 dropped a slot that session 1 uses")
	}
	s.leave(1)
	if _, ok := s.read("t"); ok {
		t.Error("a temporary slot outlived its session")
	}
	if found, owner, err := s.drop("a", 2); !found || owner != 0 || err != nil {
		t.Errorf("drop = %v, %d, %v", found, owner, err)
	}
	if found, _, _ := s.drop("a", 2); found {
		t.Error("the slot was dropped twice")
	}
	if got, want := fmt.Sprint(s.list()), "map[new:0/0 old:0/1F4]"; got != want {
		t.Errorf("the remaining slots are %s, want %s", got, want)
	}
	if got := s.oldest(); got != 500 {
		t.Errorf("oldest() = %s, want the position of old, because new has none yet", got)
	}
}

func TestSlotThatCannotBeSavedIsNotCreated(t *testing.T) {
	s := newSlots()
	full := errors.New("no space left on device")
	s.load(nil, func(map[string]wal.LSN) error { return full })
	if made, err := s.create("a", 1, false, 1); made || !errors.Is(err, full) {
		t.Errorf("create = %v, %v; want %v", made, err, full)
	}
	if _, ok := s.read("a"); ok {
		t.Error("the slot exists, although creating it failed")
	}
}

// An ackTest checks what a policy confirms when subscribers have confirmed some positions.
type ackTest struct {
	t *testing.T
	r *Replicator
}

func newAckTest(t *testing.T, policy string) ackTest {
	t.Helper()
	p, err := ParsePolicy(policy)
	must.OK(t, err)
	b := newTestBuffer(t, MinBufferSize)
	fillBuffer(t, b, 1000, 9000, 0)
	return ackTest{t, NewReplicator(b, 1, p)}
}

// stream registers a subscriber and starts a session. The parameter sent is the end of the WAL
// that was sent in the session.
func (a ackTest) stream(name string, on wal.Timeline, sent wal.LSN) *Subscriber {
	s := a.r.Register(name, "")
	s.begin(on, 1000)
	s.Sent(sent, StateStreaming)
	return s
}

// confirm confirms that s has written, flushed and applied everything up to position at.
func (a ackTest) confirm(s *Subscriber, at wal.LSN) {
	s.Acknowledge(Confirmation{Write: at, Flush: at, Apply: at})
}

func (a ackTest) want(why string, flush wal.LSN) {
	a.t.Helper()
	if got := a.r.Confirmed().Flush; got != flush {
		a.t.Errorf("%s: %d is confirmed, want %d", why, got, flush)
	}
}

func TestQuorumCountsEachNameOnce(t *testing.T) {
	a := newAckTest(t, "ANY 2 (s1, s2, s3)")
	first := a.stream("s1", 1, 9000)
	again := a.stream("s1", 1, 9000)
	other := a.stream("S1", 1, 9000)
	stranger := a.stream("s4", 1, 9000)
	for _, s := range []*Subscriber{first, again, other, stranger} {
		a.confirm(s, 8000)
	}
	a.want("three sessions with one listed name, and a name that is not listed", 0)
	s2 := a.stream("s2", 1, 9000)
	a.confirm(s2, 5000)
	a.want("two listed names", 5000)
	a.confirm(s2, 4000)
	a.want("a lower position from one", 5000)
	a.r.Deregister(s2)
	a.want("one has disconnected", 5000)
	a.confirm(a.stream("s3", 1, 6000), 7000)
	a.want("a position beyond what was sent", 6000)
}

func TestConfirmationsOnOldTimelineDoNotCount(t *testing.T) {
	a := newAckTest(t, "ANY 1 (*)")
	s := a.stream("s1", 1, 9000)
	a.confirm(s, 8000)
	a.want("on the current timeline", 8000)
	must.OK(t, a.r.Advance(2, 7000))
	a.want("right after the switch", 0)
	must.OK(t, a.r.Buffer().Append(7000, walAt(7000, 5000, 1)))
	a.confirm(s, 9000)
	a.want("a session on the old timeline", 0)
	s.end()
	a.confirm(s, 9000)
	a.want("between sessions", 0)
	s.begin(2, 6000)
	a.want("a new session without a confirmation", 0)
	a.confirm(s, 9000)
	a.want("nothing sent yet, only WAL before the start of the session", 6000)
	s.Sent(11_000, StateStreaming)
	a.want("a confirmation from before more WAL was sent", 6000)
	a.confirm(s, 10_000)
	a.want("on the new timeline", 10_000)
}

func TestRelayCountsOnlyIfThePolicyNamesIt(t *testing.T) {
	for policy, want := range map[string]wal.LSN{
		"ANY 1 (*)":          3000, // s1, the standby behind the relay
		"ANY 2 (*)":          0,
		"ANY 1 (s1)":         3000,
		"ANY 1 (relay)":      5000,
		"ANY 2 (relay, s1)":  3000,
		"ANY 1 (other, s2)":  0,
		"ANY 2 (s1, s2, s3)": 0,
	} {
		a := newAckTest(t, policy)
		relay := a.stream("relay", 1, 9000)
		relay.setPositions([]position{{"s1", 1, Confirmation{3000, 3000, 3000}}, {"s2", 2, Confirmation{4000, 4000, 4000}}})
		a.confirm(relay, 5000)
		a.want(policy, want)
	}
}

func TestStandbyHasNoMoreWALThanItsRelay(t *testing.T) {
	a := newAckTest(t, "ANY 1 (*)")
	relay := a.stream("relay", 1, 4000)
	report := func(at wal.LSN) { relay.setPositions([]position{{"s1", 1, Confirmation{at, at, at}}}) }
	report(8000)
	a.want("more than the relay was sent", 4000)
	direct := a.stream("s1", 1, 9000)
	a.confirm(direct, 3000)
	a.want("the same standby, connected directly later", 4000)
	relay.setPositions(nil)
	if _, ok := a.r.Lag("s1"); !ok {
		t.Error("the directly connected standby was removed with those of the relay")
	}
	a.r.Deregister(relay)
	if got := a.r.positions(); len(got) != 1 || got[0].name != "s1" {
		t.Errorf("the subscribers are %v, want only s1", got)
	}
}

// A relay that connects again may already have all WAL, so it is sent nothing at first. The
// confirmations of its standbys must count at once.
func TestConfirmationsCountBeforeAnythingIsSent(t *testing.T) {
	a := newAckTest(t, "ANY 1 (s1)")
	relay := a.r.Register("relay", "")
	relay.begin(1, 10_000)
	relay.setPositions([]position{{"s1", 1, Confirmation{10_000, 10_000, 9000}}})
	a.want("it has all WAL", 10_000)
}

func TestSpoolCountsOnCurrentTimelineOnly(t *testing.T) {
	a := newAckTest(t, "receipt")
	a.r.spool(wal.Position{Timeline: 1, LSN: 8000})
	a.want("flushed", 8000)
	must.OK(t, a.r.Advance(2, 7000))
	must.OK(t, a.r.Buffer().Append(7000, walAt(7000, 5000, 1)))
	a.want("flushed WAL that was dropped", 7000)
	a.r.spool(wal.Position{Timeline: 1, LSN: 9000}) // the flush began before the switch
	a.want("a later flush of dropped WAL", 7000)
	a.r.spool(wal.Position{Timeline: 2, LSN: 9000})
	a.want("on the new timeline", 9000)
	if got := a.r.Confirmed(); got.Write != 12_000 || got.Apply != 0 {
		t.Errorf("Confirmed() = %+v, want everything written and nothing applied", got)
	}
}

// After random events, a position is confirmed only if at least k names have confirmed it
// on the current timeline, for WAL that was sent to them.
func TestQuorumHoldsForRandomEvents(t *testing.T) {
	for seed := range uint64(200) {
		rnd := rand.New(rand.NewPCG(seed, 21))
		a := newAckTest(t, "ANY 2 (*)")
		timeline := wal.Timeline(1)
		best := map[string]wal.LSN{} // what each name has validly confirmed on this timeline
		type one struct {
			s    *Subscriber
			on   wal.Timeline
			sent wal.LSN
		}
		var subs []*one
		for range 60 {
			switch x := rnd.IntN(10); {
			case x == 0 || len(subs) == 0:
				n := &one{on: timeline - wal.Timeline(rnd.IntN(int(timeline))), sent: 1000}
				n.s = a.r.Register(string(rune('a'+rnd.IntN(4))), "")
				n.s.begin(n.on, 1000)
				subs = append(subs, n)
			case x == 1:
				i := rnd.IntN(len(subs))
				a.r.Deregister(subs[i].s)
				subs = slices.Delete(subs, i, i+1)
			case x == 2 && rnd.IntN(3) == 0:
				timeline++
				must.OK(t, a.r.Advance(timeline, 10_000))
				clear(best)
			case x < 6:
				n := subs[rnd.IntN(len(subs))]
				n.sent = max(n.sent, wal.LSN(1000+rnd.IntN(9000)))
				n.s.Sent(n.sent, StateStreaming)
			default:
				n := subs[rnd.IntN(len(subs))]
				at := wal.LSN(rnd.IntN(12_000))
				a.confirm(n.s, at)
				if at = min(at, n.sent); n.on == timeline {
					best[n.s.name] = max(best[n.s.name], at)
				}
			}
			got, have := a.r.Confirmed().Flush, 0
			for _, at := range best {
				if at >= got {
					have++
				}
			}
			if got != 0 && have < 2 {
				t.Fatalf("seed %d: %d is confirmed, but the subscribers have only %v", seed, got, best)
			}
		}
	}
}

func TestFeedbackIsTheOldestOne(t *testing.T) {
	a := newAckTest(t, "none")
	want := func(why string, xmin, catalog uint64) {
		t.Helper()
		if got := a.r.Feedback(); got.Xmin != xmin || got.CatalogXmin != catalog {
			t.Errorf("%s: the feedback is %d, %d; want %d, %d", why, got.Xmin, got.CatalogXmin, xmin, catalog)
		}
	}
	s1, s2 := a.stream("s1", 1, 9000), a.stream("s2", 1, 9000)
	want("no feedback yet", 0, 0)
	s1.setFeedback(replication.Feedback{Xmin: 1<<32 | 5})
	s2.setFeedback(replication.Feedback{Xmin: 0xFFFF_FFF0, CatalogXmin: 7})
	want("the older one has the previous epoch", 0xFFFF_FFF0, 7)
	s2.setFeedback(replication.Feedback{CatalogXmin: 9})
	want("one has withdrawn its xmin", 1<<32|5, 9)
	a.r.Deregister(s1)
	want("one has disconnected", 0, 9)
}
