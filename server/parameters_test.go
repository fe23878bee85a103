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

func TestAnOlderReleaseCannotJoinAClusterThatStoresParameters(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newTestCluster(t, "a")
		leader := c.members["a"]
		time.Sleep(10 * time.Second)
		older := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, `{}`) })}
		go older.Serve(c.net.Listen("w:7101"))
		defer older.Close()
		if err := leader.propose(t.Context(), failover.Command{PostgresConfig: &failover.PostgresConfig{Revision: 1}}); err != nil {
			t.Fatal(err)
		}
		_, err := leader.members.HandleJoin(t.Context(), failover.Member{Name: "w", Companion: "w:7101", Witness: true})
		if err == nil || !strings.Contains(err.Error(), "the release of w does not know") {
			t.Errorf("the join = %v, want a refusal", err)
		}
	})
}
