package watch

import (
	"github.com/jackc/pgx/v5/pgproto3"
)

// probeName is the name of the prepared probe.
const probeName = "helios_probe"

// A preparedProbe keeps the probe prepared on its connection. The server needs three times as long to parse and plan it as to
// execute it, and each instance of a program has its own probes.
type preparedProbe struct {
	answered string // the text of the last probe, if it has succeeded
	parsed   string // the text that has probeName; "" for none
	refused  bool   // whether a prepared probe has failed
}

// send buffers the messages for text, and reports whether it has. The first probe with a text is left to the simple protocol.
func (p *preparedProbe) send(fe *pgproto3.Frontend, text string) bool {
	if p.refused || text != p.answered {
		return false
	}
	if p.parsed != text {
		fe.Send(&pgproto3.Close{ObjectType: 'S', Name: probeName})
		fe.Send(&pgproto3.Parse{Name: probeName, Query: text})
		p.parsed = text
	}
	fe.Send(&pgproto3.Bind{PreparedStatement: probeName})
	fe.Send(&pgproto3.Execute{})
	fe.Send(&pgproto3.Sync{})
	return true
}
