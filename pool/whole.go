package pool

import (
	"context"
	"encoding/binary"
)

// This file keeps the results of a call with Whole until the call has ended. A server that is being
// shut down can send the rows of a write, and then a FATAL error instead of the commit. A standby
// can refuse the second statement of a batch. If the application had the first rows, the call could not be sent
// again. The wait costs little, because the server sends a short answer in one piece, at the Sync.

// Maximum sizes of the results that are kept.
const (
	mostWhole       = 64 << 10
	mostBeforeApart = 1 << 20 // with CommitApart, which does not commit before the application has read larger results
)

// keepResults reads the call until it ends or its results are too large. The results stay in c.in.kept.
func (c *Conn) keepResults(ctx context.Context) error {
	r, most := &c.call, mostWhole
	if r.CommitApart {
		most = mostBeforeApart
	}
	r.gathered = true
	if c.in.kept = c.in.kept[:0]; cap(c.in.kept) > keptInbox {
		c.in.kept = nil
	}
	for c.owed > 0 && len(c.in.kept) <= most {
		kind, body, err := c.in.next()
		if err != nil {
			return c.failure(ctx, err)
		}
		described := kind == kindDescription && c.current().kind == stepBatch
		event, found, err := c.receive(kind, body)
		switch {
		case err != nil || found && event == EventEnd:
			if err = c.ended(ctx, err); err != nil {
				return err
			}
		case !found && !described:
		case len(body) > most: // a copy would double the memory for a large value
			r.last, r.lastKind = body, kind
			most = -1
		default:
			c.in.kept = append(binary.BigEndian.AppendUint32(append(c.in.kept, kind), uint32(len(body)+4)), body...)
		}
	}
	c.Recall()
	return nil
}

// Recall makes Next return the results that a call with Whole has kept, and reports whether there
// are any. Call it if this connection was lost, and another one has shown that the call was
// committed.
func (c *Conn) Recall() bool {
	r := &c.call
	if !r.gathered || r.recalled {
		return false
	}
	r.recalled, r.unread = true, c.in.kept
	if r.Batch != nil {
		r.Fields = nil
	}
	return len(r.unread) > 0
}

// recall returns the next event of the kept results. found is false if there is none.
func (c *Conn) recall() (event Event, found bool, err error) {
	for r := &c.call; len(r.unread) > 0 || r.last != nil; {
		kind, body := r.lastKind, r.last
		if len(r.unread) > 0 {
			size := messageSize(r.unread)
			kind, body, r.unread = r.unread[0], r.unread[headerSize:size:size], r.unread[size:]
		} else {
			r.last = nil
		}
		switch kind {
		case kindDataRow:
			c.row, err = readRow(c.row, body)
			return EventRow, true, err
		case kindDescription:
			if err = c.takeFields(body); err != nil || r.Batch == nil {
				return EventResult, true, err
			}
		default:
			tag := body[:max(len(body)-1, 0)]
			r.Affected, r.Tag = affected(tag), c.keepTag(tag)
			return EventComplete, true, nil
		}
	}
	return EventEnd, false, nil
}
