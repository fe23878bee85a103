package session

import (
	"errors"
	"strings"
	"testing"

	"github.com/heliosdb/helios/internal/driver/fault"
	"github.com/heliosdb/helios/topology"
	"github.com/heliosdb/helios/wal"
)

func TestPositionThatAReadMustSeeAfterAPromotion(t *testing.T) {
	history := wal.History{{Timeline: 2, LSN: 100}, {Timeline: 3, LSN: 200}}
	view := func(timeline wal.Timeline, history wal.History) *topology.View {
		return &topology.View{SystemID: 7, Timeline: timeline, History: history}
	}
	type ask struct {
		lsn  wal.LSN
		kept wal.Verdict
	}
	for name, tt := range map[string]struct {
		tokens []wal.Position
		view   *topology.View
		want   []ask // results of successive calls
	}{
		"a new session":                       {nil, view(1, nil), []ask{{0, wal.Kept}}},
		"the same timeline":                   {[]wal.Position{{Timeline: 1, LSN: 90}}, view(1, nil), []ask{{90, wal.Kept}}},
		"kept by the next timeline":           {[]wal.Position{{Timeline: 1, LSN: 100}}, view(2, history), []ask{{100, wal.Kept}}},
		"lost by the next timeline":           {[]wal.Position{{Timeline: 1, LSN: 101}}, view(2, history), []ask{{100, wal.Lost}, {100, wal.Kept}}},
		"lost by the timeline after the next": {[]wal.Position{{Timeline: 2, LSN: 201}}, view(3, history), []ask{{200, wal.Lost}, {200, wal.Kept}}},
		"unknown switch point":                {[]wal.Position{{Timeline: 1, LSN: 90}}, view(2, nil), []ask{{90, wal.Undecided}, {90, wal.Undecided}}},
		"token of another cluster":            {[]wal.Position{{Timeline: 1, LSN: 90}}, &topology.View{SystemID: 8, Timeline: 1}, []ask{{0, wal.Kept}}},
		"kept, then wrote":                    {[]wal.Position{{Timeline: 1, LSN: 100}, {Timeline: 2, LSN: 150}}, view(2, history), []ask{{150, wal.Kept}}},
		"lost, then wrote":                    {[]wal.Position{{Timeline: 1, LSN: 101}, {Timeline: 2, LSN: 150}}, view(2, history), []ask{{150, wal.Lost}, {150, wal.Kept}}},
		"lost, then wrote, then promoted":     {[]wal.Position{{Timeline: 1, LSN: 101}, {Timeline: 2, LSN: 150}}, view(3, history), []ask{{150, wal.Lost}, {150, wal.Kept}}},
	} {
		s := new(State)
		for _, p := range tt.tokens {
			s.Advance(Token{SystemID: 7, Timeline: p.Timeline, LSN: p.LSN})
		}
		for i, want := range tt.want {
			if lsn, kept, _ := s.RequiredLSN(tt.view); lsn != want.lsn || kept != want.kept {
				t.Errorf("%s: call %d: position %v, kept %v, want %v, %v", name, i+1, lsn, kept, want.lsn, want.kept)
			}
		}
	}
}

// The switch points of timelines may become known after the session has written on several of them.
func TestLossIsReportedWhenTheSwitchPointsAreKnown(t *testing.T) {
	unknown := &topology.View{SystemID: 7, Timeline: 3}
	for name, tt := range map[string]struct {
		history wal.History
		want    wal.Verdict
	}{
		"lost on the first timeline":  {wal.History{{Timeline: 2, LSN: 90}, {Timeline: 3, LSN: 300}}, wal.Lost},
		"lost on the second timeline": {wal.History{{Timeline: 2, LSN: 100}, {Timeline: 3, LSN: 190}}, wal.Lost},
		"kept":                        {wal.History{{Timeline: 2, LSN: 100}, {Timeline: 3, LSN: 200}}, wal.Kept},
	} {
		s := new(State)
		for i := range 3 {
			s.Advance(Token{SystemID: 7, Timeline: wal.Timeline(i + 1), LSN: wal.LSN(100 * (i + 1))})
			if _, kept, _ := s.RequiredLSN(unknown); kept == wal.Lost {
				t.Fatalf("%s: a loss is reported before the switch points are known", name)
			}
		}
		view := &topology.View{SystemID: 7, Timeline: 3, History: tt.history}
		at, kept, lost := s.RequiredLSN(view)
		if at != 300 || kept != tt.want {
			t.Errorf("%s: position %s, kept %v; want 0/12C, %v", name, at, kept, tt.want)
		}
		if kept == wal.Lost && !errors.Is(lost.Err(), fault.ErrWriteLost) {
			t.Errorf("%s: the error of the loss is %v, want ErrWriteLost", name, lost.Err())
		}
		if at, kept, _ := s.RequiredLSN(view); at != 300 || kept != wal.Kept {
			t.Errorf("%s: second call: position %s, kept %v, want 0/12C and no loss", name, at, kept)
		}
	}
}

// The session may have written on a newer timeline since the lost write.
func TestErrWriteLostNamesTheTimelineOfTheLostWrite(t *testing.T) {
	view := &topology.View{SystemID: 7, Timeline: 3, History: wal.History{{Timeline: 2, LSN: 0x100}, {Timeline: 3, LSN: 0x200}}}
	for name, tt := range map[string]struct {
		seen []wal.Position
		read wal.LSN // position that was only read, on the last timeline of seen; 0 for none
		want string
	}{
		"on the timeline of the session": {
			[]wal.Position{{Timeline: 2, LSN: 0x201}},
			0,
			"the session had written or read up to 0/201 on timeline 2; timeline 3 begins at 0/200",
		},
		"on the timeline before": {
			[]wal.Position{{Timeline: 1, LSN: 0x180}, {Timeline: 2, LSN: 0x190}},
			0,
			"the session had written or read up to 0/180 on timeline 1; timeline 2 begins at 0/100",
		},
		"two timelines before": {
			[]wal.Position{{Timeline: 1, LSN: 0x180}, {Timeline: 3, LSN: 0x290}},
			0,
			"the session had written or read up to 0/180 on timeline 1; timeline 2 begins at 0/100",
		},
		"only read": {
			[]wal.Position{{Timeline: 2, LSN: 0x200}},
			0x210,
			"the session had read, but not written, up to 0/210 on timeline 2; timeline 3 begins at 0/200",
		},
		"written, and a later position read": {
			[]wal.Position{{Timeline: 2, LSN: 0x208}},
			0x210,
			"the session had written or read up to 0/210 on timeline 2; timeline 3 begins at 0/200",
		},
	} {
		s := new(State)
		for _, p := range tt.seen {
			s.Advance(Token{SystemID: 7, Timeline: p.Timeline, LSN: p.LSN})
		}
		if tt.read != 0 {
			s.advance(Token{SystemID: 7, Timeline: tt.seen[len(tt.seen)-1].Timeline, LSN: tt.read}, 0)
		}
		_, kept, lost := s.RequiredLSN(view)
		if err := lost.Err(); kept != wal.Lost || !errors.Is(err, fault.ErrWriteLost) || !strings.HasSuffix(err.Error(), tt.want) {
			t.Errorf("%s: kept %v, error %v, want an error that ends with %q", name, kept, err, tt.want)
		}
	}
}

// A session may have seen a timeline that the cluster has abandoned. What it has seen before the
// switch point is kept. The loss of anything later is reported once.
func TestSessionLeavesAnAbandonedTimeline(t *testing.T) {
	view := &topology.View{
		SystemID: 7, Timeline: 3, History: wal.History{{Timeline: 3, LSN: 50}},
		Abandoned: wal.History{{Timeline: 4, LSN: 100}, {Timeline: 5, LSN: 120}},
	}
	for name, tt := range map[string]struct {
		at   Token
		want wal.LSN
		lost bool
	}{
		"after the switch point":         {Token{7, 4, 150}, 100, true},
		"on a second abandoned timeline": {Token{7, 5, 110}, 100, true},
		"at the switch point":            {Token{7, 4, 100}, 100, false},
		"before the switch point":        {Token{7, 4, 90}, 90, false},
	} {
		t.Run(name, func(t *testing.T) {
			s := new(State)
			s.Advance(tt.at)
			if s.Ahead(view) {
				t.Error("the session waits for an abandoned timeline")
			}
			at, kept, loss := s.RequiredLSN(view)
			if lost := kept == wal.Lost; at != tt.want || lost != tt.lost {
				t.Errorf("position %s, lost %v; want %s, %v", at, lost, tt.want, tt.lost)
			}
			if tt.lost && !errors.Is(loss.Err(), fault.ErrWriteLost) {
				t.Errorf("the error of the loss is %v, want ErrWriteLost", loss.Err())
			}
			if got := s.Token(); got != (Token{7, 3, tt.want}) {
				t.Errorf("the token is %v afterwards, want position %s on timeline 3", got, tt.want)
			}
			if at, kept, _ := s.RequiredLSN(view); at != tt.want || kept != wal.Kept {
				t.Errorf("second call: position %s, kept %v; want %s, %v", at, kept, tt.want, wal.Kept)
			}
		})
	}
	s := new(State)
	s.Advance(Token{7, 6, 150})
	if !s.Ahead(view) {
		t.Error("the session does not wait for a timeline that is not known yet")
	}
}
