package replication

import (
	"time"

	"github.com/heliosdb/helios/wal"
)

// A Status is a standby's status update ('r'): the positions up to which it has written,
// flushed and applied WAL. Zero means that a position is not reported.
type Status struct {
	Write, Flush, Apply wal.LSN
	SentAt              time.Time // by the standby's clock, with microseconds
	Reply               bool      // requests a keepalive at once
}

// A Feedback is a standby's hot standby feedback ('h'): the oldest transactions that its
// queries need. The IDs are 64 bits wide, with the epoch in the upper half. Zero means
// none.
type Feedback struct {
	SentAt            time.Time
	Xmin, CatalogXmin uint64
}

// Without returns f without the chosen parts.
func (f Feedback) Without(xmin, catalogXmin bool) Feedback {
	if xmin {
		f.Xmin = 0
	}
	if catalogXmin {
		f.CatalogXmin = 0
	}
	return f
}

// Kinds of messages in a stream: the first byte of the payload.
const (
	KindData      = 'w' // WAL
	KindKeepalive = 'k'
	KindStatus    = 'r'
	KindFeedback  = 'h'
	KindEnd       = 0 // not a message: the stream has ended
)

// An Event is the header of the next message in the stream of a [Client].
type Event struct {
	Kind   byte
	Start  wal.LSN   // KindData: position of the first byte
	End    wal.LSN   // KindData, KindKeepalive: end of the server's flushed WAL
	SentAt time.Time // KindData, KindKeepalive: by the server's clock
	Reply  bool      // KindKeepalive: requests a status update at once
	Size   int       // number of bytes that Client.Read returns for this event
	// KindEnd: the next timeline and where it begins. Zero if the server did not name one.
	Next wal.Position
}
