package engine

import (
	"reflect"
	"strings"
	"testing"

	"github.com/heliosdb/helios/internal/driver/ledger"
	"github.com/heliosdb/helios/pool"
	"github.com/heliosdb/helios/router"
)

// requested returns the names of the fields that f sets in a call.
func requested(f frame) string {
	var call pool.Call
	f.request(&call)
	var names []string
	for field, value := range reflect.ValueOf(call).Fields() {
		if !value.IsZero() {
			names = append(names, field.Name)
		}
	}
	if f.guardsText {
		names = append(names, "guardsText")
	}
	return strings.Join(names, " ")
}

func TestFrames(t *testing.T) {
	const read, insert = "SELECT a FROM t", "INSERT INTO t VALUES (1)"
	type with = func(s *situation)
	proves := func(s *situation) { s.place.replica = true }
	resolves := func(s *situation) { s.resolves, s.fitsBlock = true, true }
	deferred := func(s *situation) { s.deferred = true }
	begins := func(s *situation) { s.inTx, s.begin = true, "BEGIN" }
	pooled := func(s *situation) { s.mayMissPrimary = true }
	for name, tt := range map[string]struct {
		sql  string
		with []with
		want string
	}{
		"a read":                         {read, nil, ""},
		"a read with a proof":            {read, []with{proves}, "Check"},
		"a proof with its own Sync":      {read, []with{proves, func(s *situation) { s.provesApart = true }}, "Check CheckApart"},
		"a read of a session":            {read, []with{func(s *situation) { s.monotonic = true }}, "Look"},
		"a read that locates writes":     {read, []with{func(s *situation) { s.place.unlocated = 1 }}, "ReadLSN"},
		"the same for unflushed writes":  {read, []with{func(s *situation) { s.place.unlocated, s.place.unflushed = 1, true }}, "ReadLSN Relaxed"},
		"a read after one on a replica":  {read, []with{func(s *situation) { s.place.checkVisible = true }}, "ReadLSN Shown"},
		"the first read of a block":      {read, []with{begins, proves}, "Check CheckApart Begin"},
		"the first write of a block":     {insert, []with{begins, func(s *situation) { s.identifies = true }}, "CheckApart Begin Identify"},
		"a later write of a block":       {insert, []with{func(s *situation) { s.inBlock, s.warns = true, false }}, ""},
		"a write":                        {insert, nil, "Begin End Committed"},
		"a deferred write":               {insert, []with{deferred}, ""},
		"a write with lsn=lazy":          {insert, []with{func(s *situation) { s.lsn = ledger.Lazy }}, ""},
		"a write on a named replica":     {insert, []with{func(s *situation) { s.onPrimary = false }}, ""},
		"a write with resolve=all":       {insert, []with{resolves}, "Begin Identify CommitApart End Committed"},
		"the same if it is deferred":     {insert, []with{resolves, deferred}, "Begin Identify CommitApart End"},
		"a notification to resolve":      {"NOTIFY c", []with{resolves}, "Begin Identify Assign CommitApart End Committed"},
		"a write without warnings":       {insert, []with{func(s *situation) { s.warns = false }}, "Begin End Confirm Committed"},
		"a write with a hidden setting":  {insert, []with{func(s *situation) { s.hidesSet = true }}, "Begin Durability End Confirm Committed Relaxed"},
		"a write that shows a snapshot":  {insert, []with{func(s *situation) { s.wantSnapshot = true }}, "Begin End Committed Shown"},
		"VACUUM":                         {"VACUUM t", nil, "Committed ApartFromEnd"},
		"LOCK":                           {"LOCK t", []with{resolves}, "Committed ApartFromEnd"},
		"BEGIN as a statement":           {"BEGIN", nil, ""},
		"COPY":                           {"COPY t FROM STDIN", nil, ""},
		"the release of a lock":          {"SELECT pg_advisory_unlock(1)", nil, "Committed Locks ApartFromEnd"},
		"a read through a pooler":        {read, []with{pooled}, "OnPrimary"},
		"two reads through a pooler":     {read + ";" + read, []with{pooled}, "guardsText"},
		"a write through a pooler":       {insert, []with{pooled}, "Begin End Committed"},
		"a transaction through a pooler": {read, []with{pooled, begins}, "OnPrimary CheckApart Begin"},
	} {
		stmt := router.Classify(tt.sql)
		s := situation{stmt: stmt, place: new(place), writes: stmt.Class >= router.Write, atomic: stmt.Class == router.Write, onPrimary: true, warns: true}
		for _, change := range tt.with {
			change(&s)
		}
		if got := requested(s.frame()); got != tt.want {
			t.Errorf("%s: the frame of %q has %q, want %q", name, tt.sql, got, tt.want)
		}
	}
}
