package logical

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/heliosdb/helios/topology"
)

const (
	vacuumInterval = 5 * time.Second // between two looks
	longVacuumHold = time.Minute     // after which a holder is reported
)

// A vacuumWatch finds the slots and replicas that hold back VACUUM on a primary. The zero value is ready.
type vacuumWatch struct {
	lookedAt time.Time
	holders  []vacuumHolder
	since    map[vacuumHolder]time.Time
}

// A vacuumHolder keeps the rows that a transaction could see.
type vacuumHolder struct {
	Slot        string // "" for the feedback of a replica
	CatalogOnly bool
	Xmin        string
}

// vacuumSQL leaves out a running consumer that is only a little behind, and a hold that keeps no more than its originals.
const vacuumSQL = `
SELECT '', false, backend_xmin::text FROM pg_stat_replication WHERE age(backend_xmin) > 0
UNION SELECT slot_name::text, false, xmin::text FROM pg_replication_slots WHERE age(xmin) > 0
UNION SELECT slot_name::text, true, catalog_xmin::text FROM pg_replication_slots
 WHERE CASE slot_type WHEN 'logical' THEN restart_lsn IS NOT NULL AND age(catalog_xmin) > CASE WHEN active THEN 10000 ELSE 0 END
       ELSE age(catalog_xmin) > (SELECT coalesce(max(age(catalog_xmin)), 0) FROM pg_replication_slots WHERE slot_type = 'logical') END
ORDER BY 1, 2, 3`

// look reads the holders, unless it has just done so.
func (w *vacuumWatch) look(ctx context.Context, conn *pgx.Conn) error {
	if time.Since(w.lookedAt) < vacuumInterval {
		return nil
	}
	rows, err := conn.Query(ctx, vacuumSQL)
	if err != nil {
		return err
	}
	holders, err := pgx.CollectRows(rows, pgx.RowToStructByPos[vacuumHolder])
	if err == nil {
		w.note(holders)
	}
	return err
}

func (w *vacuumWatch) note(holders []vacuumHolder) {
	w.lookedAt = time.Now()
	since := map[vacuumHolder]time.Time{}
	for _, h := range holders {
		since[h] = w.lookedAt
		if earlier, ok := w.since[h]; ok {
			since[h] = earlier
		}
	}
	w.holders = holders
	w.since = since
}

// problems describes the holders that have not moved for a long time.
func (w *vacuumWatch) problems() (problems []topology.Problem) {
	for _, h := range w.holders {
		if w.lookedAt.Sub(w.since[h]) >= longVacuumHold {
			problems = append(problems, h.problem())
		}
	}
	return problems
}

func (h vacuumHolder) problem() topology.Problem {
	tables := "all tables"
	if h.CatalogOnly {
		tables = "the catalog"
	}
	holder, fix := "the replication slot "+h.Slot, "let its client catch up, or drop the slot"
	if replica, ok := strings.CutPrefix(h.Slot, HoldPrefix); ok {
		holder, fix = "a logical slot on the replica "+replica, "let the replica replay, and drop the slots on it that are not used"
	}
	if h.Slot == "" {
		holder, fix = "the hot_standby_feedback of a replica", "find the oldest backend_xmin in pg_stat_activity on the replicas, and end that transaction"
	}
	return topology.Problem{Code: "vacuum_held", What: fmt.Sprintf("%s holds back the vacuum of %s at transaction %s", holder, tables, h.Xmin), Fix: fix}
}
