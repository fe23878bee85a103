package agent

import (
	"strings"
	"testing"
	"time"

	"github.com/heliosdb/helios/internal/testkit/tier"
)

func TestIsolationOfAPrimaryWithoutALease(t *testing.T) {
	tier.Quick(t)
	const s = time.Second
	silent := func(n, of int) Around { return Around{Voters: of, Silent: n} }
	stopped := func(n int) Around { return Around{Voters: 3, Silent: 2, Stopped: n} }
	elected := func(primary string) Around { return Around{Voters: 3, Silent: 1, Epoch: 5, Primary: primary} }
	strict := isolationRules{self: "n1", epoch: 4, grace: 3 * s}
	lenient := strict
	lenient.lenient = true
	type question struct {
		asked, now time.Duration
		seen       Around
	}
	for name, tt := range map[string]struct {
		rules isolationRules
		asked []question
		want  string // result of the last question
	}{
		"a single node":                                            {strict, []question{{0, s, silent(0, 1)}, {9 * s, 10 * s, silent(0, 1)}}, ""},
		"one of two voters is silent":                              {strict, []question{{0, s, silent(1, 2)}, {9 * s, 10 * s, silent(1, 2)}}, ""},
		"one of three voters is silent":                            {strict, []question{{0, s, silent(1, 3)}, {9 * s, 10 * s, silent(1, 3)}}, ""},
		"two of three voters are silent":                           {strict, []question{{0, s, silent(2, 3)}, {2 * s, 3 * s, silent(2, 3)}}, "2 of 3 voters are unreachable"},
		"both have announced their stop":                           {strict, []question{{0, s, stopped(2)}, {9 * s, 10 * s, stopped(2)}}, ""},
		"only one has announced its stop":                          {strict, []question{{0, s, stopped(1)}, {9 * s, 10 * s, stopped(1)}}, "2 of 3"},
		"silent for too short a time":                              {strict, []question{{0, s, silent(2, 3)}, {s, 2 * s, silent(2, 3)}}, ""},
		"one question that lasted while the machine was suspended": {strict, []question{{0, 3600 * s, silent(2, 3)}}, ""},
		"one of them answered in between":                          {strict, []question{{0, s, silent(2, 3)}, {s, 2 * s, silent(1, 3)}, {2 * s, 3 * s, silent(2, 3)}, {3 * s, 4 * s, silent(2, 3)}}, ""},
		"three of five voters are silent":                          {strict, []question{{0, s, silent(3, 5)}, {2 * s, 3 * s, silent(3, 5)}}, "3 of 5"},
		"two of five voters are silent":                            {strict, []question{{0, s, silent(2, 5)}, {2 * s, 3 * s, silent(2, 5)}}, ""},
		"another companion knows a newer primary":                  {strict, []question{{0, s, elected("n2")}}, "n2 is the primary of epoch 5"},
		"the newer primary is this node itself":                    {strict, []question{{0, s, elected("n1")}}, ""},
		"a primary of an older epoch does not count":               {isolationRules{self: "n1", epoch: 5, grace: 3 * s}, []question{{0, s, elected("n2")}}, ""},
		"lenient, with two of three voters silent":                 {lenient, []question{{0, s, silent(2, 3)}, {9 * s, 10 * s, silent(2, 3)}}, ""},
		"lenient, with a newer primary":                            {lenient, []question{{0, s, elected("n2")}}, "n2 is the primary"},
	} {
		t.Run(name, func(t *testing.T) {
			var alone isolation
			var got string
			for _, q := range tt.asked {
				got = alone.update(q.seen, q.asked, q.now, tt.rules)
			}
			if (got == "") != (tt.want == "") || !strings.Contains(got, tt.want) {
				t.Errorf("after the last question, update = %q, want %q", got, tt.want)
			}
		})
	}
}
