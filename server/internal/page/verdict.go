package page

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/server/api"
	"github.com/heliosdb/helios/server/doctor"
	"github.com/heliosdb/helios/topology"
	"github.com/heliosdb/helios/wal"
)

// A verdict answers an operator's first questions, each in a short sentence.
type verdict struct {
	Writes   judgment `json:"writes"`
	Survives judgment `json:"survives"`
	Loss     judgment `json:"loss"`
	Archive  judgment `json:"archive"`
}

// A judgment is one answer of a verdict.
type judgment struct {
	Level  level     `json:"level"`
	Text   string    `json:"text"`
	Detail string    `json:"detail,omitempty"`
	At     time.Time `json:"at,omitzero"` // the browser appends it to Text, in its own time zone
}

// A level says how good an answer is.
type level string

const (
	levelGood    level = "good"
	levelNeutral level = "neutral" // the operator has chosen it, or it is not known
	levelWarning level = "warning"
	levelBad     level = "bad" // only for an outage
)

// A dater knows when the primary was at a position. *recorder implements it.
type dater interface {
	ageOf(lsn wal.LSN, now time.Time) (time.Duration, bool)
}

// judge returns the verdict on a cluster. silent has the members whose companions do not answer.
func judge(o *api.Overview, silent map[string]error, findings []doctor.Finding, dates dater, now time.Time) verdict {
	if o.Leader.Name == "" || o.Bulletin == nil {
		return verdict{
			Writes: judgment{
				Level: levelBad, Text: o.Companion + " reaches no leader: writes probably wait",
				Detail: "Commits need more than half of the voting companions. If only " + o.Companion + " is cut off, the others continue: see their pages.",
			},
			Survives: judgment{Level: levelWarning, Text: "No failover without a leader"},
			Loss:     loss(o),
			Archive:  judgment{Level: levelNeutral, Text: "State of the archive unknown"},
		}
	}
	v := verdict{Writes: writes(o, findings), Survives: survives(o, silent), Loss: loss(o), Archive: archive(o.Bulletin, dates, now)}
	if v.Writes.Level != levelGood {
		v.Survives = judgment{Level: levelNeutral, Text: "Further failures may prolong the outage"}
	}
	return v
}

// node returns the node with a name; the zero value if there is none.
func node(b *topology.Bulletin, name string) topology.Reported {
	if i := slices.IndexFunc(b.Nodes, func(n topology.Reported) bool { return n.Name == name }); i >= 0 {
		return b.Nodes[i]
	}
	return topology.Reported{}
}

// writes says which node takes writes.
func writes(o *api.Overview, findings []doctor.Finding) judgment {
	if f, found := doctor.Outage(findings); found {
		return judgment{Level: levelBad, Text: "No write is acknowledged", Detail: f.Headline()}
	}
	return judgment{Level: levelGood, Text: o.Bulletin.Primary + " takes writes"}
}

// survives says how many nodes may fail, one after the other and in the worst order, until writes stop.
func survives(o *api.Overview, silent map[string]error) judgment {
	if o.Paused || !o.Settings.AutoFailover {
		return judgment{Level: levelWarning, Text: "Survives no failure of the primary", Detail: "Failover is not automatic."}
	}
	var voters, votes, candidates, standbys, servers, answers int
	for _, m := range o.Members {
		n := node(o.Bulletin, m.Name)
		streams := n.Role == "replica" && n.State == "up" && n.Streaming
		follows := streams && n.ApplyDelay == "" && !n.Ahead
		voters += count(!m.NonVoter)
		votes += count(!m.NonVoter && silent[m.Name] == nil)
		candidates += count(follows && m.Candidate())
		standbys += count(follows && m.CanSync())
		servers += count(!m.Witness)
		answers += count(n.Role == "replica" && silent[m.Name] == nil && n.ApplyDelay == "")
	}
	reserve, why := votes-(voters/2+1), fmt.Sprintf("%d of %d voters answer, and %d are needed.", votes, voters, voters/2+1)
	if candidates < reserve {
		reserve, why = candidates, fmt.Sprintf("Replicas that could become the primary: %d.", candidates)
	}
	if needed := servers / 2; o.SyncSet.Need() == 0 && answers-needed+1 < reserve { // as enoughAnswers in package failover
		reserve, why = answers-needed+1, fmt.Sprintf("Replicas that answer: %d. An election needs %d.", answers, needed)
	}
	if needed := min(o.Settings.K, o.Settings.MinReplicas); o.Settings.Mode == failover.Semisync && standbys-needed < reserve {
		reserve, why = standbys-needed, fmt.Sprintf("Replicas that can confirm commits: %d. Commits need %d.", standbys, needed)
	}
	switch {
	case reserve <= 0:
		return judgment{Level: levelWarning, Text: "Survives no further failure", Detail: why}
	case reserve == 1:
		return judgment{Level: levelGood, Text: "Survives 1 more failure", Detail: why}
	}
	return judgment{Level: levelGood, Text: fmt.Sprintf("Survives %d more failures", reserve), Detail: why}
}

func count(yes bool) int {
	if yes {
		return 1
	}
	return 0
}

// loss says whether a failover could lose acknowledged commits.
func loss(o *api.Overview) judgment {
	switch {
	case o.Settings.Mode != failover.Semisync:
		return judgment{Level: levelNeutral, Text: "A failover could lose the last commits", Detail: "Commits wait for no replica (async)."}
	case o.SyncSet.K == 0:
		return judgment{Level: levelWarning, Text: "A failover could lose the last commits", Detail: "Commits wait for no replica at the moment."}
	}
	return judgment{
		Level: levelGood, Text: "A failover loses no commit",
		Detail: fmt.Sprintf("Commits wait for %d of %d replicas (semisync).", o.SyncSet.K, len(o.SyncSet.Members)),
	}
}

// archive says up to when the WAL archive is complete.
func archive(b *topology.Bulletin, dates dater, now time.Time) judgment {
	a := node(b, b.Primary).Archive
	switch {
	case a != nil && !a.Enabled():
		return judgment{Level: levelNeutral, Text: "No WAL archive", Detail: "archive_mode is off."}
	case a == nil || (a.Complete.Timeline == 0 && a.Problem == ""):
		return judgment{Level: levelNeutral, Text: "State of the archive unknown"}
	case len(a.Missing) > 0:
		return judgment{Level: levelWarning, Text: "The archive has gaps", Detail: "It lacks " + strings.Join(a.Missing, ", ") + "."}
	case a.Complete.Timeline == 0:
		return judgment{Level: levelWarning, Text: "Archiving fails", Detail: a.Problem}
	}
	j := judgment{Level: levelGood, Text: "Archive complete up to", Detail: "WAL position " + a.Complete.String() + "."}
	if age, ok := dates.ageOf(a.Complete.LSN, now); ok {
		j.At = now.Add(-age)
	} else {
		j.Text, j.Detail = j.Text+" "+a.Complete.String(), "This companion has not seen when that was written."
	}
	if a.Problem != "" {
		j.Level, j.Detail = levelWarning, "Archiving fails. "+j.Detail
	}
	return j
}
