package doctor

import (
	"slices"
	"time"

	"github.com/heliosdb/helios/server/api"
)

// Review returns the findings that follow from one companion's overview, problems first. It does no I/O.
// silent has the members whose companions do not answer, with the reason.
func Review(o *api.Overview, silent map[string]error, now time.Time) []Finding {
	p := &picture{Now: now, Overview: o}
	for _, m := range o.Members {
		p.Companions = append(p.Companions, companionAnswer{Member: m, Err: silent[m.Name]})
	}
	return slices.DeleteFunc(p.findings(), func(f Finding) bool { return f.Code == "not_asked" })
}
