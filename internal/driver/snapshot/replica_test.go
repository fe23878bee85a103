package snapshot

import (
	"slices"
	"testing"
)

// Each test case has two snapshots: lead, which the session has read on a replica, and one of the
// primary.
func TestTransactionsThatThePrimaryMayHide(t *testing.T) {
	for name, tt := range map[string]struct {
		lead     Replica
		snapshot string
		want     []uint64
	}{
		"no transaction is running":                     {Replica{XMin: 710, XMax: 710}, "710:710:", nil},
		"the running transactions began later":          {Replica{XMin: 710, XMax: 710}, "710:712:710,711", nil},
		"a running one is committed on the replica":     {Replica{XMin: 710, XMax: 710}, "705:710:705", []uint64{705}},
		"the newest one is committed on the replica":    {Replica{XMin: 710, XMax: 710}, "709:709:", []uint64{709}},
		"the oldest one was running on the replica too": {Replica{XMin: 705, XMax: 710}, "705:712:705,711", nil},
		"another one may be committed on the replica":   {Replica{XMin: 705, XMax: 710}, "705:712:705,707,711", []uint64{707}},
		"a replica has reported it as not committed":    {Replica{XMin: 705, XMax: 710, uncommitted: &[]uint64{707}}, "705:712:705,707,711", nil},
		"a replica was started while transactions ran":  {Replica{XMin: 709, XMax: 710}, "709:709:", nil},
		"no snapshot of the primary is known":           {Replica{XMin: 2, XMax: 3}, "", []uint64{0, 1}},
	} {
		if got := tt.lead.HiddenBy([]byte(tt.snapshot)); !slices.Equal(got, tt.want) {
			t.Errorf("%s: HiddenBy(%s) = %v, want %v", name, tt.snapshot, got, tt.want)
		}
	}
}
