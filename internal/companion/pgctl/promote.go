package pgctl

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/heliosdb/helios/wal"
)

// A Promotion is the result of a promotion.
type Promotion struct {
	Timeline  wal.Timeline
	SwitchLSN wal.LSN // where Timeline began; zero for timeline 1
	Already   bool    // true: the server was already a primary

	Requested time.Duration // time until the server had received the request
	Took      time.Duration // total time until the server accepted writes
}

// Promote makes a replica the primary of a new timeline, and returns when it accepts
// writes. It succeeds if the server already is a primary.
func (i *Instance) Promote(ctx context.Context) error {
	_, err := i.TakeOver(ctx, nil)
	return err
}

// TakeOver is like Promote and returns details. It sends the request over the parameter open, a
// connection of a superuser, and does not close it. If that is nil, TakeOver opens a connection
// itself. It does not wait for a checkpoint.
func (i *Instance) TakeOver(ctx context.Context, open *pgx.Conn) (Promotion, error) {
	begin := time.Now()
	var p Promotion
	conn, err := i.requestPromotion(ctx, open, &p)
	if err != nil {
		return p, err
	}
	if conn != open {
		defer conn.Close(ctx) //nolint:errcheck // the server may be stopping
	}
	p.Requested = time.Since(begin)
	err = i.poll(ctx, func() (promoted bool, err error) {
		err = conn.QueryRow(ctx, "SELECT NOT pg_is_in_recovery()").Scan(&promoted)
		return promoted, err
	})
	p.Took = time.Since(begin)
	if err != nil {
		return p, err
	}
	return p, i.failed(i.describe(ctx, conn, &p))
}

// requestPromotion requests the promotion over SQL. If that fails, for example because no
// connection is free, it uses pg_ctl. It returns a connection for further queries.
func (i *Instance) requestPromotion(ctx context.Context, open *pgx.Conn, p *Promotion) (*pgx.Conn, error) {
	if open != nil && askPromotion(ctx, open, p) == nil {
		return open, nil
	}
	conn, err := i.ConnectSafely(ctx)
	if err == nil {
		if err = i.failed(askPromotion(ctx, conn, p)); err == nil {
			return conn, nil
		}
		_ = conn.Close(ctx) // err has more details
	}
	if ctx.Err() != nil {
		return nil, err
	}
	if _, byTool := i.user.Output(ctx, i.Binaries().Program("pg_ctl"), "promote", "--no-wait", "--pgdata", i.cfg.Dir); byTool != nil {
		return nil, errors.Join(err, i.failed(byTool))
	}
	return i.ConnectSafely(ctx)
}

func askPromotion(ctx context.Context, conn *pgx.Conn, p *Promotion) error {
	rows, err := conn.Query(ctx, "SELECT pg_promote(wait => false) WHERE pg_is_in_recovery()")
	if err != nil {
		return err
	}
	asked, err := pgx.CollectRows(rows, pgx.RowTo[bool])
	p.Already = len(asked) == 0
	return err
}

// describe fills in the new timeline and its switch point. It does not use pg_control,
// which has the old timeline until the first checkpoint.
func (i *Instance) describe(ctx context.Context, conn *pgx.Conn, p *Promotion) error {
	var segment string
	if err := conn.QueryRow(ctx, "SELECT pg_walfile_name(pg_current_wal_lsn())").Scan(&segment); err != nil {
		return err
	}
	t, err := strconv.ParseUint(segment[:min(8, len(segment))], 16, 32)
	if err != nil {
		return fmt.Errorf("the WAL segment name %q is invalid: %w", segment, err)
	}
	p.Timeline = wal.Timeline(t)
	if p.Timeline == 1 {
		return nil
	}
	file, err := os.ReadFile(filepath.Join(i.cfg.Dir, "pg_wal", p.Timeline.HistoryFile()))
	if err != nil {
		return err
	}
	h, err := wal.ParseHistory(p.Timeline, file)
	p.SwitchLSN, _ = h.Begin(p.Timeline)
	return err
}
