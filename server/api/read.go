package api

import (
	_ "embed"
	"fmt"
	"net/http"
	"strconv"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/wal/relay"
)

//go:embed openapi.json
var openapiText []byte

// openapi answers with the OpenAPI document.
func (h *Handler) openapi(w http.ResponseWriter, r *http.Request) error {
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("Content-Length", strconv.Itoa(len(openapiText)))
	if r.Method != http.MethodHead {
		w.Write(openapiText) //nolint:errcheck // the client has disconnected
	}
	return nil
}

// cluster answers GET /v1/cluster.
func (h *Handler) cluster(w http.ResponseWriter, r *http.Request) error {
	writeJSON(w, r, http.StatusOK, h.Overview())
	return nil
}

// Overview returns the answer to GET /v1/cluster.
func (h *Handler) Overview() *Overview {
	s := h.cfg.Cluster.State()
	b, _ := h.cfg.Cluster.Bulletin()
	b = withNodes(b)
	name, addr := h.cfg.Cluster.Leader()
	local := h.cfg.Cluster.Local()
	if h.judge != nil && b != nil {
		if age := h.judge.Outdated(); age > 0 {
			b, name, addr = outdated(b, age, local), "", "" // a leader that sends nothing decides nothing
		}
	}
	return &Overview{
		Companion: local.Node, Leader: Leader{Name: name, Address: addr},
		SystemID: s.SystemID, Epoch: s.Epoch, Phase: phaseOf(s), Primary: s.Primary,
		Timeline: s.Timeline, SwitchLSN: s.SwitchLSN, Paused: s.Paused, Settings: SettingsOf(settingsOf(s)),
		SyncSet: syncSetOf(s), Members: append([]failover.Member{}, s.Members...), Switchover: s.Switchover, Bulletin: b,
		Upgrade: s.Upgrade,
		Restart: s.Restart,
	}
}

// phaseOf returns the phase. The zero State has none, and counts as forming.
func phaseOf(s *failover.State) failover.Phase {
	if s.Phase == "" {
		return failover.PhaseForming
	}
	return s.Phase
}

// settingsOf returns the cluster's settings. Before the log contains any settings, it returns the
// defaults.
func settingsOf(s *failover.State) failover.Settings {
	if s.Settings == (failover.Settings{}) {
		return failover.DefaultSettings()
	}
	return s.Settings
}

// syncSetOf returns the sync set with a list that is encoded as [] and not as null.
func syncSetOf(s *failover.State) failover.SyncSet {
	set := s.SyncSet
	set.Members = append([]string{}, set.Members...)
	return set
}

// lag answers GET /v1/lag.
func (h *Handler) lag(w http.ResponseWriter, r *http.Request) error {
	lag := h.cfg.Cluster.Lag()
	if lag == nil {
		return &Error{Code: CodeNotYet, Message: "nothing has been measured yet", Hint: "try again, or ask another companion"}
	}
	writeJSON(w, r, http.StatusOK, lag)
	return nil
}

// history answers GET /v1/history.
func (h *Handler) history(w http.ResponseWriter, r *http.Request) error {
	state := h.cfg.Cluster.State()
	answer := historyOf(realOrigins(state.Transitions()))
	answer.Restarts = state.Restarted
	if text := r.URL.Query().Get("limit"); text != "" {
		limit, err := strconv.Atoi(text)
		if err != nil || limit < 1 {
			return &Error{Code: CodeBadRequest, Message: fmt.Sprintf("limit: %q is not a positive number", text)}
		}
		answer.Transitions = answer.Transitions[max(0, len(answer.Transitions)-limit):]
		answer.Restarts = answer.Restarts[max(0, len(answer.Restarts)-limit):]
	}
	writeJSON(w, r, http.StatusOK, answer)
	return nil
}

// wal answers GET /v1/wal.
func (h *Handler) wal(w http.ResponseWriter, r *http.Request) error {
	status, ok := h.cfg.Cluster.WAL()
	if !ok {
		return &Error{Code: CodeNoRelay, Message: "this companion has no WAL relay", Hint: "ask a companion that is not a witness"}
	}
	status.Subscribers = append([]relay.SubscriberMetrics{}, status.Subscribers...) // an empty list is encoded as [], not as null
	writeJSON(w, r, http.StatusOK, status)
	return nil
}

// settings answers GET /v1/settings.
func (h *Handler) settings(w http.ResponseWriter, r *http.Request) error {
	writeJSON(w, r, http.StatusOK, SettingsOf(settingsOf(h.cfg.Cluster.State())))
	return nil
}

// metrics answers GET /metrics.
func (h *Handler) metrics(w http.ResponseWriter, r *http.Request) error {
	h.scraped.ServeHTTP(w, r)
	return nil
}
