package engine

import (
	"context"
	"database/sql/driver"
)

// stmt is a prepared statement. It holds only the text: each physical connection prepares the text
// before its first execution there. A stmt therefore remains valid when a physical
// connection fails or the primary changes.
type stmt struct {
	dc  *Conn
	sql string
}

// Interfaces that database/sql looks for in a statement.
var (
	_ driver.Stmt              = (*stmt)(nil)
	_ driver.StmtExecContext   = (*stmt)(nil)
	_ driver.StmtQueryContext  = (*stmt)(nil)
	_ driver.NamedValueChecker = (*stmt)(nil)
)

// ExecContext implements driver.StmtExecContext.
func (s *stmt) ExecContext(ctx context.Context, args []driver.NamedValue) (driver.Result, error) {
	return s.dc.ExecContext(ctx, s.sql, args)
}

// QueryContext implements driver.StmtQueryContext.
func (s *stmt) QueryContext(ctx context.Context, args []driver.NamedValue) (driver.Rows, error) {
	return s.dc.QueryContext(ctx, s.sql, args)
}

// Exec implements driver.Stmt.
func (s *stmt) Exec(args []driver.Value) (driver.Result, error) {
	return s.ExecContext(context.Background(), Numbered(args))
}

// Query implements driver.Stmt.
func (s *stmt) Query(args []driver.Value) (driver.Rows, error) {
	return s.QueryContext(context.Background(), Numbered(args))
}

// Numbered returns args with their ordinals, which start at 1.
func Numbered(args []driver.Value) []driver.NamedValue {
	all := make([]driver.NamedValue, len(args))
	for i, v := range args {
		all[i] = driver.NamedValue{Ordinal: i + 1, Value: v}
	}
	return all
}

// CheckNamedValue implements driver.NamedValueChecker. It accepts every value, as the connection does.
func (s *stmt) CheckNamedValue(*driver.NamedValue) error { return nil }

// NumInput implements driver.Stmt. It returns -1, which means that the number of parameters
// is not known: only the server knows it.
func (s *stmt) NumInput() int { return -1 }

// Close implements driver.Stmt. It does nothing: the connections keep the prepared text in a
// cache of limited size.
func (s *stmt) Close() error { return nil }
