package api_test

import (
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/server/api"
	"github.com/heliosdb/helios/server/internal/apifake"
)

func TestAnAbortedSwitchoverIsNoFailureOfItsTarget(t *testing.T) {
	c := apifake.New("n1")
	h := api.New(api.Config{Cluster: c})
	later := time.Now().Add(time.Minute)
	c.SetState(func(s *failover.State) {
		s.Epoch = 4
		s.History = append(s.History,
			failover.Transition{Epoch: 3, From: "n2", To: "n3", At: later, Planned: true, Aborted: "n3 was not promoted"},
			failover.Transition{Epoch: 4, From: "n3", To: "n1", At: later})
	})
	if got := scrape(t, h)[`helios_failovers_total{node="n1",outcome="done",reason="failure"}`]; got != "0" {
		t.Errorf("%s failures are counted, want 0", got)
	}
	text, err := io.ReadAll(ask(h, http.MethodGet, "/v1/history?limit=1", "").Body)
	if err != nil || !strings.Contains(strings.ReplaceAll(string(text), " ", ""), `"from":"n2"`) {
		t.Errorf("the last transition is %s (%v), want one from n2", text, err)
	}
}
