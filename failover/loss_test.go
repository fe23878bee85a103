package failover

import "testing"

func TestALossSaysWhetherCommitsMayHaveBeenAcknowledged(t *testing.T) {
	for want, loss := range map[string]Loss{
		"at least 80 bytes of WAL, which are on n1":                                             {},
		"no commit: 80 bytes of other WAL are saved in /d on n1":                                {Dir: "/d", Unconfirmed: true},
		"no confirmed commit: 80 bytes of WAL with 2 unconfirmed commits are saved in /d on n1": {Dir: "/d", Commits: 2, Unconfirmed: true},
		"80 bytes of WAL with 2 commits that may have been acknowledged, saved in /d on n1":     {Dir: "/d", Commits: 2},
	} {
		loss.Node, loss.Bytes = "n1", 80
		if got := loss.String(); got != want {
			t.Errorf("String of %#v = %q, want %q", loss, got, want)
		}
	}
}
