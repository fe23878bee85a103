package pool

import (
	"strings"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"
)

// This file handles the messages that the server can send at any time.

// takeNotice handles two warnings: a commit has not waited for its standbys, or the server ends the
// session.
func (c *Conn) takeNotice(m *pgproto3.NoticeResponse) {
	// "The transaction has already committed locally, but might not have been
	// replicated to the standby" (syncrep.c). The code is 57P01 if the session is
	// terminated, and 01000 if the wait was cancelled. The text is translated, the name
	// of the routine is not.
	if m.Routine == "SyncRepWaitForLSN" {
		c.call.Warned = true
	}
	if strings.HasPrefix(m.Code, "57P") { // a crash or an immediate shutdown ends sessions with a warning (quickdie in postgres.c)
		c.call.endReason = pgconn.ErrorResponseToPgError((*pgproto3.ErrorResponse)(m))
	}
	if c.hooks.OnNotice != nil {
		c.hooks.OnNotice(c.pg, (*pgconn.Notice)(pgconn.ErrorResponseToPgError((*pgproto3.ErrorResponse)(m))))
	}
}

// takeStatus keeps a changed parameter for pgx, and notes a changed role.
func (c *Conn) takeStatus(m *pgproto3.ParameterStatus) {
	if c.side.parameters == nil {
		c.side.parameters = map[string]string{}
	}
	c.side.parameters[m.Name] = m.Value
	switch m.Name {
	case "in_hot_standby":
		c.inRecovery = m.Value == "on"
	case "default_transaction_read_only":
		// A session that has changed its state may have switched this on itself. The value then says
		// nothing about the server.
		c.readOnly, c.readOnlyByRole = m.Value == "on" && !c.dirty, false
	default:
		return
	}
	if c.status != nil {
		c.status(c)
	}
}

// takeNotification passes a notification to the application's function, or else to the buffer of pgx.
func (c *Conn) takeNotification(m *pgproto3.NotificationResponse) {
	if o := c.side.observer; o != nil {
		o.Message(kindNotification, nil, true)
	} else {
		c.side.notified = true
	}
	if c.hooks.OnNotification != nil {
		c.hooks.OnNotification(c.pg, &pgconn.Notification{PID: m.PID, Channel: m.Channel, Payload: m.Payload})
	}
}
