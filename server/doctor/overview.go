package doctor

import (
	"slices"
	"time"

	"github.com/heliosdb/helios/server/api"
	"github.com/heliosdb/helios/server/client"
)

// Review is like [Judge], for a caller that has no answers about single nodes.
func Review(o *api.Overview, silent map[string]error, now time.Time) []Finding {
	return Judge(o, nil, silent, now)
}

// Judge returns the findings that follow from one companion's overview, in the order of [Look]. It does
// no I/O. health has the answers of companions about their own nodes, and silent the reasons of those
// that do not answer. Both are by the name of the member, and may be nil.
func Judge(o *api.Overview, health map[string]api.Health, silent map[string]error, now time.Time) []Finding {
	p := &picture{Now: now, Overview: o}
	for _, m := range o.Members {
		c := companionAnswer{Member: m, Err: silent[m.Name]}
		if h, ok := health[m.Name]; ok {
			c.Sight = &client.Sight{Health: h}
		}
		p.Companions = append(p.Companions, c)
	}
	return slices.DeleteFunc(p.diagnose(), func(f Finding) bool { return f.Code == "not_asked" })
}

// Outage returns the finding that says why no write is acknowledged, if there is one.
func Outage(findings []Finding) (Finding, bool) {
	if len(findings) == 0 || findings[0].Level != LevelOutage {
		return Finding{}, false
	}
	return findings[0], true
}
