package doctor

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/heliosdb/helios/internal/companion/certs"
)

// Limits for clocks and disks.
const (
	clockLimit     = time.Second
	minFreeBytes   = 1 << 30 // bytes
	minFreePercent = 5
)

// clocks finds clocks that differ from the median clock, and clocks that have jumped.
func clocks(p *picture) []Finding {
	var found []Finding
	usual := usualOffset(p.Companions)
	for _, c := range p.Companions {
		if least, most, ok := offset(&c); ok && (least-usual > clockLimit || usual-most > clockLimit) {
			found = append(found, Finding{
				Code: "clock_off", Severity: Problem, Node: c.Member.Name,
				What: fmt.Sprintf("its clock differs from the others by %v", ((least+most)/2 - usual).Round(100*time.Millisecond)),
				Why:  "certificates, logs and the times in the history depend on it; leases do not",
				Fix:  "on " + c.Member.Name + ": check its synchronization with chronyc tracking or timedatectl",
			})
		}
		if by, is := jump(&c); is {
			found = append(found, jumped(c.Member.Name, "its clock", by))
		}
	}
	if by := p.Local.Jumped; by.Abs() > clockLimit {
		found = append(found, jumped("", "this machine's clock", by))
	}
	return found
}

func jumped(node, what string, by time.Duration) Finding {
	return Finding{
		Code: "clock_jump", Severity: Problem, Node: node,
		What: fmt.Sprintf("%s jumped by %v during this check", what, by.Round(100*time.Millisecond)),
		Why:  "the clock was set, or the machine was suspended or migrated; leases do not depend on the clock, but a suspended primary loses its lease",
		Fix:  "run chronyc tracking or timedatectl; check for suspend and live migration of the virtual machine",
	}
}

// offset returns by how much a companion's clock is ahead of ours, as a range. The range is needed
// because the companion reports whole seconds, and may have read its clock at any time between
// request and answer.
func offset(c *companionAnswer) (least, most time.Duration, ok bool) {
	if c.Sight == nil || c.Sight.Date.IsZero() {
		return 0, 0, false
	}
	return c.Sight.Date.Sub(c.Sight.Received), c.Sight.Date.Add(time.Second).Sub(c.Sight.Sent), true
}

// usualOffset returns the median difference of all clocks, including ours.
func usualOffset(companions []companionAnswer) time.Duration {
	all := []time.Duration{0}
	for _, c := range companions {
		if least, most, ok := offset(&c); ok {
			all = append(all, (least+most)/2)
		}
	}
	slices.Sort(all)
	return all[(len(all)-1)/2]
}

// jump returns how much further a companion's clock has advanced than our monotonic clock between
// two answers. The second result is true if this difference is larger than the measurement error.
func jump(c *companionAnswer) (by time.Duration, is bool) {
	if c.Sight == nil || c.Later == nil || c.Sight.Date.IsZero() || c.Later.Date.IsZero() {
		return 0, false
	}
	by = c.Later.Date.Sub(c.Sight.Date) - c.Later.Sent.Sub(c.Sight.Sent)
	unsure := time.Second + c.Sight.Received.Sub(c.Sight.Sent) + c.Later.Received.Sub(c.Later.Sent)
	return by, by.Abs() > unsure+clockLimit
}

// disks finds disks that are nearly full.
func disks(p *picture) []Finding {
	var found []Finding
	for _, d := range p.Local.Disks {
		if d.Total == 0 || (d.Free >= minFreeBytes && d.Free >= d.Total/100*minFreePercent) || p.isDiskReported(d.Dir) {
			continue
		}
		found = append(found, Finding{
			Code: "disk_space", Severity: Problem,
			What: fmt.Sprintf("%s of %s are free on the disk of %s, %s", gigabytes(int64(d.Free)), gigabytes(int64(d.Total)), d.What, d.Dir),
			Why:  whyDiskSpace,
			Fix:  "free space: check slots that retain WAL (helios doctor --dsn) and old logs; or enlarge the volume",
		})
	}
	return found
}

// isDiskReported reports whether a companion has found too little space in a directory of that name.
func (p *picture) isDiskReported(dir string) bool {
	return slices.ContainsFunc(reported(p), func(f Finding) bool { return f.Code == "disk_space" && strings.Contains(f.What, "("+dir+")") })
}

// certificates finds certificates that are invalid or expire soon.
func certificates(p *picture) []Finding {
	var found []Finding
	broken := func(what string) {
		found = append(found, Finding{
			Code: "certificate", Severity: Problem, What: what,
			Why: whyCertificate,
			Fix: "run helios cert renew --dir CA DIR, and copy the files to the node; no restart is needed",
		})
	}
	if p.Local.CertsErr != nil {
		broken(p.Local.CertsErr.Error())
	}
	for i := range p.Local.Certs {
		c := &p.Local.Certs[i]
		switch left := c.NotAfter.Sub(p.Now); {
		case c.Problem != "":
			broken(c.File + ": " + c.Problem)
		case left < certs.ExpiresSoon && !p.isEndReported(c):
			broken(fmt.Sprintf("%s expires in %d days", c.File, int(left.Hours()/24)))
		}
	}
	return found
}

const whyCertificate = "companions, replicas and drivers cannot connect to each other without it"

// isEndReported reports whether a companion warns of the end of that certificate.
func (p *picture) isEndReported(c *certs.Info) bool {
	return slices.ContainsFunc(reported(p), func(f Finding) bool {
		return f.What == certs.Ending(c.Kind, c.NotAfter, p.Now) && (c.Kind == certs.KindAuthority || f.Node == c.Name)
	})
}
