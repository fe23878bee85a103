package page

import (
	"fmt"
	"net"
	"slices"
	"strings"

	"github.com/heliosdb/helios/server/api"
)

// A name tells a cluster from others. It is the same on all companions, and after a failover. The identifier
// alone is not enough, because a cluster that was restored from a backup of another one has the same.
type name struct {
	ID      string `json:"id"`      // the last digits of the system identifier; "" before the first primary
	Members string `json:"members"` // the first names
	Place   string `json:"place"`   // the domain of all members, or else the host of the first one
}

func nameOf(o *api.Overview) name {
	const listed = 3
	var n name
	if o.SystemID != 0 {
		n.ID = fmt.Sprintf("%06d", o.SystemID%1e6)
	}
	var names, hosts []string
	for _, m := range o.Members {
		host, _, _ := net.SplitHostPort(m.Companion) // the companion has checked its address
		names, hosts = append(names, m.Name), append(hosts, host)
	}
	n.Members, n.Place = strings.Join(names, ", "), placeOf(hosts)
	if len(names) > listed+1 {
		n.Members = fmt.Sprintf("%s and %d more", strings.Join(names[:listed], ", "), len(names)-listed)
	}
	return n
}

// placeOf returns the longest domain of at least two labels that has all hosts; without one, the first host.
func placeOf(hosts []string) string {
	if len(hosts) == 0 {
		return ""
	}
	for domain := hosts[0]; strings.Contains(domain, ".") && net.ParseIP(hosts[0]) == nil; _, domain, _ = strings.Cut(domain, ".") {
		if !slices.ContainsFunc(hosts, func(host string) bool { return !strings.HasSuffix("."+host, "."+domain) }) {
			return domain
		}
	}
	return hosts[0]
}
