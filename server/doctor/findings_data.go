package doctor

import (
	"context"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/topology"
)

// A databaseAnswer describes what one database of a server needs after an upgrade.
type databaseAnswer struct {
	Name       string
	Unanalyzed int      // number of tables without statistics; 0 unless the cluster has had a major upgrade
	Collations []string // the collations in use whose version has changed; "default" is that of the database
}

const (
	// unanalyzedSQL counts the tables of more than one page that have no statistics. pg_stats hides the tables that the
	// role may not read in full. ANALYZE stores none for a table whose pages are empty.
	unanalyzedSQL = `
SELECT count(*) FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
 WHERE CASE WHEN c.oid < 16384 OR relkind NOT IN ('r', 'm') OR relpersistence = 't' OR (reltuples = 0 AND relpages > 0) THEN false
            WHEN NOT has_table_privilege(c.oid, 'SELECT') OR row_security_active(c.oid) THEN false
            WHEN (nspname, relname) IN (SELECT schemaname, tablename FROM pg_stats) THEN false
            ELSE pg_relation_size(c.oid) > current_setting('block_size')::int END`

	// changedDefaultSQL fails before PostgreSQL 15, which records no version for a database.
	changedDefaultSQL = `SELECT 'default' FROM pg_database WHERE datname = current_database() AND datcollversion <> pg_database_collation_actual_version(oid)`

	changedCollationsSQL = `
SELECT collname::text FROM pg_collation
 WHERE CASE WHEN oid IN (SELECT refobjid FROM pg_depend WHERE refclassid = 'pg_collation'::regclass) THEN collversion <> pg_collation_actual_version(oid) END ORDER BY 1`
)

// lookAtDatabases queries each database of a server over a connection like conn. It skips what the role may not
// read, and what the time limit leaves no room for.
func (s *serverAnswer) lookAtDatabases(ctx context.Context, conn *pgx.Conn, upgraded bool) {
	for _, name := range texts(ctx, conn, "SELECT datname::text FROM pg_database WHERE datallowconn AND NOT datistemplate ORDER BY 1") {
		conf := conn.Config()
		conf.Database = name
		other, err := pgx.ConnectConfig(ctx, conf)
		if err != nil {
			continue
		}
		d := databaseAnswer{Name: name, Collations: append(texts(ctx, other, changedDefaultSQL), texts(ctx, other, changedCollationsSQL)...)}
		if upgraded {
			_ = other.QueryRow(ctx, unanalyzedSQL).Scan(&d.Unanalyzed) // after an error it stays 0
		}
		_ = other.Close(context.WithoutCancel(ctx)) // nothing was written
		s.Databases = append(s.Databases, d)
	}
}

// texts returns the rows of a query with one column; none if it fails.
func texts(ctx context.Context, conn *pgx.Conn, sql string) []string {
	rows, _ := conn.Query(ctx, sql) // rows has the error too
	all, _ := pgx.CollectRows(rows, pgx.RowTo[string])
	return all
}

// isUpgraded reports whether the cluster's data is the result of a major upgrade.
func (p *picture) isUpgraded() bool {
	return p.Overview != nil && (p.Overview.Upgrade.Stage == failover.UpgradeTrial || p.Overview.Upgrade.Stage == failover.UpgradeFinished)
}

// databases finds missing statistics, and collations that have changed.
func databases(p *picture) []Finding {
	var found []Finding
	for i := range p.Servers {
		s := &p.Servers[i]
		for _, d := range s.Databases {
			if d.Unanalyzed > 0 {
				found = append(found, Finding{
					Code: "no_statistics", Severity: Problem, Node: s.Node,
					What: fmt.Sprintf("tables without statistics in the database %s: %d", d.Name, d.Unanalyzed),
					Why:  "pg_upgrade leaves statistics out, and queries may be very slow without them",
					Fix:  "on " + s.Node + ": vacuumdb --all --analyze-in-stages",
				})
			}
			if len(d.Collations) > 0 {
				fix := "run REINDEX DATABASE there; then ALTER DATABASE … REFRESH COLLATION VERSION for the default, and ALTER COLLATION … REFRESH VERSION for the others"
				if s.InRecovery {
					fix = "give it the same versions of glibc and ICU as the primary; if it has them, follow the remedy for the primary"
				}
				found = append(found, Finding{
					Code: "collation_version", Severity: Problem, Node: s.Node,
					What: fmt.Sprintf("collations of the database %s have another version than its indexes were built with: %s", d.Name, strings.Join(d.Collations, ", ")),
					Why:  "if the order of texts has changed, queries miss rows, and unique indexes admit duplicates",
					Fix:  fix,
				})
			}
		}
	}
	return found
}

// restoredAsync finds a restored cluster that is not set up yet, and whose commits wait for no replica.
func restoredAsync(p *picture) []Finding {
	for _, f := range reported(p) {
		if f.Code == "restored" && p.Overview.Settings.Mode == failover.Async {
			return []Finding{{
				Code: "restored_async", Severity: Note, What: "the restored cluster has replication_mode async: a backup does not contain the settings of its source",
				Why: "a failover may lose acknowledged commits", Fix: "if the source had semisync: helios settings set replication_mode=semisync",
			}}
		}
	}
	return nil
}

// hasOtherData reports whether a node has the data of another cluster. The data that a major upgrade
// exchanges does not count.
func (p *picture) hasOtherData(n topology.Reported) bool {
	u := p.Overview.Upgrade
	return n.OtherSystemID != 0 && n.OtherSystemID != u.Retired() && !u.Offline()
}

// otherData describes a node with the data of another cluster. Its timeline says nothing about this cluster.
func otherData(n topology.Reported, cluster uint64) Finding {
	return Finding{
		Code: "other_data", Severity: Problem, Node: n.Name,
		What: fmt.Sprintf("its data has the system identifier %d, but the cluster has %d", n.OtherSystemID, cluster),
		Why:  "the data is of another cluster, or a restored backup, and may be the only copy; the companion leaves it alone",
		Fix:  keepOtherData,
	}
}

const keepOtherData = "find out which data you need before you replace any; to make a restored backup the cluster, stop all companions and servers, " +
	"move state away on all nodes and pgdata on the others, and start them again; for data that you do not need, stop its companion and server, and move pgdata away"
