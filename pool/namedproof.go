package pool

import (
	"crypto/sha256"
	"encoding/hex"
	"slices"
)

// A namedProof keeps HelperPosition prepared behind a pooler that does not keep track of prepared statements. To
// parse it with each read costs the server a third as much as a small read.
//
// Its name is a hash of its text, so it is the same statement in every session of the server that has the name. A
// session that lacks it refuses the Bind, and skips everything up to the Sync
// (https://www.postgresql.org/docs/current/protocol-flow.html#PROTOCOL-FLOW-EXT-QUERY). The proof is the first step of its
// call, so the whole call can then be sent again, after a Parse.
type namedProof struct {
	parse   []byte // the messages that close the name and prepare it; nil before the first use
	execute string // the messages that execute it

	parsed bool   // whether the pooler has seen the Parse; one that tracks names without saying so requires that
	inCall bool   // whether the call that is being buffered begins with the proof
	call   []byte // the running call, if it was sent without the Parse; otherwise empty
	missed bool   // whether the server has refused that call
	parses int    // number of the next calls that begin with the Parse
	series int    // parses after the last refusal; sinks with each call without the Parse
}

// A refusal costs a round trip and a line in the server's log. The call that is sent again may reach another session, so
// a series of calls repeats the Parse. Its length doubles while refusals are frequent, as behind a pooler that resets the
// session after each transaction.
const (
	shortestSeries = 16
	longestSeries  = 1 << 16
)

// bind buffers the execution of the proof as the first step of a call. text returns its SQL.
func (p *namedProof) bind(out *outbox, text func() string) {
	if p.parse == nil {
		sum := sha256.Sum256([]byte(text()))
		name := "helios_proof_" + hex.EncodeToString(sum[:16])
		var parse, execute outbox
		parse.forget(name)
		parse.parse(name, text())
		execute.executeBinary(name)
		p.parse, p.execute = parse.buf, string(execute.buf)
	}
	out.add(p.execute)
	p.inCall = true
}

// complete keeps a copy of the buffered call, or puts the Parse before it.
func (p *namedProof) complete(out *outbox, syncs int) {
	if p.parsed && p.parses == 0 && syncs == 1 && len(out.buf)+len(p.parse) <= atOnce {
		p.call, p.series = append(p.call[:0], out.buf...), max(p.series-1, 0)
	} else {
		out.buf, p.parses = slices.Insert(out.buf, 0, p.parse...), max(p.parses-1, 0)
	}
	p.inCall, p.parsed = false, true
}

// refused reports whether an error with this code means that the server's session lacks the proof.
func (p *namedProof) refused(r *Call, code string) bool {
	p.missed = len(p.call) > 0 && r.at == 0 && r.binding() && code == "26000" // invalid_sql_statement_name
	return p.missed
}

// ended is called at ReadyForQuery. If the call was refused, it buffers it again and returns true.
func (p *namedProof) ended(out *outbox) (again bool) {
	if again = p.missed; again {
		out.buf = append(append(out.buf, p.parse...), p.call...)
		p.series = min(max(2*p.series, shortestSeries), longestSeries)
		p.parses = p.series
	}
	p.call, p.missed = p.call[:0], false
	return again
}
