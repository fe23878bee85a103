package server

import (
	"time"

	"github.com/heliosdb/helios/server/api"
	"github.com/heliosdb/helios/server/doctor"
)

// A judged adds to a companion what [api.Judge] needs.
type judged struct{ *Server }

// Outdated implements [api.Judge].
func (j judged) Outdated() time.Duration {
	if _, at := j.board.read(); !at.IsZero() && time.Since(at) > silentAfter {
		return time.Since(at)
	}
	return 0
}

// Causes implements [api.Judge].
func (judged) Causes(o *api.Overview) []api.Cause {
	var causes []api.Cause
	for _, f := range doctor.Review(o, nil, time.Now()) {
		if f.Cause == "" {
			causes = append(causes, api.Cause{Code: f.Code, Level: string(f.Level), Nodes: f.Nodes.All()})
		}
	}
	return causes
}
