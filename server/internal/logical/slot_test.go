package logical

import (
	"testing"
)

func TestWhatAStandbyDoesWithACopy(t *testing.T) {
	const horizon, replayed = 700, 300
	original := slot{Name: "feed", Database: "shop", Kind: "pgoutput false", Confirmed: 200, Xmin: 710}
	for name, c := range map[string]struct {
		change func(*slot)
		action action
		why    string
	}{
		"it is equal":                 {func(*slot) {}, keep, ""},
		"it is a little behind":       {func(s *slot) { s.Confirmed, s.Xmin = 100, horizon }, advance, ""},
		"only its catalog is behind":  {func(s *slot) { s.Xmin = horizon }, advance, ""},
		"its catalog may be vacuumed": {func(s *slot) { s.Xmin = horizon - 1 }, advance, whyBehind},
		"its IDs have wrapped around": {func(s *slot) { s.Xmin = 1<<32 - 5 }, advance, whyBehind},
		"it is ahead":                 {func(s *slot) { s.Confirmed = 250 }, keep, ""},
		"the replay has begun again":  {func(s *slot) { s.Confirmed, s.Xmin = 400, horizon }, keep, ""},
		"it is in use":                {func(s *slot) { s.Confirmed, s.PID = 100, 1 }, keep, ""},
		"it is invalid":               {func(s *slot) { s.Invalid = true }, drop, whyBehind},
		"it is of another database":   {func(s *slot) { s.Database = "other" }, drop, whyBehind},
		"it decodes in another way":   {func(s *slot) { s.Kind = "pgoutput true" }, drop, whyBehind},
	} {
		copied := original
		c.change(&copied)
		if action, why := decide(&copied, &original, replayed), judge(&copied, &original, 15, horizon); action != c.action || why != c.why {
			t.Errorf("%s: action %d, %q; want %d, %q", name, action, why, c.action, c.why)
		}
	}
	if got := decide(&original, nil, replayed); got != drop {
		t.Errorf("without an original: action %d, want a drop", got)
	}
}

func TestWhichSlotsAreCopied(t *testing.T) {
	k := NewKeeper(Config{Exclude: []string{"audit", "tmp_*"}})
	for s, want := range map[slot]bool{
		{Name: "feed"}: true, {Name: "audit2"}: true, {Name: "audit"}: false, {Name: "tmp_1"}: false,
		{Name: "pg_16400_sync_16390_7412983712346789012"}: false, {Name: "feed", Temporary: true}: false, {Name: "feed", Invalid: true}: false,
	} {
		if got := len(k.wanted([]slot{s})) == 1; got != want {
			t.Errorf("%+v: copied is %t, want %t", s, got, want)
		}
	}
}
