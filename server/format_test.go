package server

import (
	"io"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/heliosdb/helios/failover"
)

func TestOrdersOfANewFormatNeedAllMembersToKnowIt(t *testing.T) {
	greeting := func(body string) http.HandlerFunc {
		return func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, body) }
	}
	for name, tt := range map[string]struct {
		companion http.Handler // of the member w; nil if it does not answer
		want      string       // in the refusal; "" for none
	}{
		"the current release":         {greeting(`{"self":{"name":"w"},"format":1}`), ""},
		"a release without formats":   {greeting(`{"self":{"name":"w"}}`), "needs a newer release of helios on w"},
		"a release without greetings": {http.NotFoundHandler(), "needs a newer release of helios on w"},
		"another node at the address": {greeting(`{"self":{"name":"x"},"format":1}`), "the release of w is unknown"},
		"a member that was not seen":  {nil, "the release of w is unknown"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				a := newTestCluster(t, "a")
				leader := a.members["a"]
				time.Sleep(10 * time.Second)
				if tt.companion != nil {
					web := &http.Server{Handler: tt.companion}
					go web.Serve(a.net.Listen("w:7101"))
					defer web.Close()
				}
				if err := leader.propose(t.Context(), failover.Command{Join: &failover.Member{Name: "w", Companion: "w:7101", Witness: true}}); err != nil {
					t.Fatal(err)
				}
				time.Sleep(10 * time.Second)
				err := leader.requireFormat(t.Context(), failover.FormatOperations, "the order")
				if (err == nil) != (tt.want == "") || (err != nil && !strings.Contains(err.Error(), tt.want)) {
					t.Errorf("requireFormat = %v, want %q", err, tt.want)
				}
				if _, recorded := leader.State().Formats["w"]; recorded != (tt.want == "") {
					t.Errorf("formats in the log: %v", leader.State().Formats)
				}
			})
		})
	}
}

func TestAMemberThatIsAwayCountsWithItsLastFormat(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newTestCluster(t, "a", "b", "c")
		time.Sleep(30 * time.Second)
		c.members["c"].end()
		time.Sleep(30 * time.Second)
		if err := c.members["a"].requireFormat(t.Context(), failover.FormatOperations, "the order"); err != nil {
			t.Errorf("requireFormat = %v, want nil", err)
		}
		left, err := c.members["a"].State().Apply(failover.Command{Leave: "c"})
		if err != nil || len(left.Formats) != 2 {
			t.Errorf("after c has left: %+v, %v; want two formats", left, err)
		}
	})
}
