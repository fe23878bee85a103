package agent

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/topology"
)

// risksSQL returns the code of each risk, with the names of the objects that have it. The parameters are whether the
// cluster is semisync, the switch point of the server's timeline, and gateName.
//
// An apply worker confirms to its publisher what it has flushed locally, unless its commits wait (store_flush_position
// in worker.c). Package logical looks after the logical slots of a standby.
const risksSQL = `
SELECT code, string_agg(DISTINCT name, ', ' ORDER BY name) FROM (
  SELECT CASE WHEN $1 THEN 'subscription' ELSE 'subscription_async' END, subname::text FROM pg_subscription
   WHERE subenabled AND NOT pg_is_in_recovery() AND (NOT $1 OR lower(subsynccommit) IN ('off', 'local', 'false', 'no', '0'))
  UNION ALL
  SELECT 'read_only_database', datname::text FROM pg_db_role_setting JOIN pg_database d ON d.oid = setdatabase, unnest(setconfig) setting
   WHERE setrole = 0 AND NOT pg_is_in_recovery() AND setting ~* '^default_transaction_read_only=(on|t|y|1)'
  UNION ALL
  SELECT 'slot_stale', slot_name::text FROM pg_replication_slots
   WHERE pg_is_in_recovery() AND NOT active AND NOT temporary AND restart_lsn <= $2::text::pg_lsn
     AND NOT starts_with(slot_name::text, 'helios_archive') AND slot_type = 'physical'
  UNION ALL
  SELECT 'gate_taken', pid::text FROM pg_stat_replication
   WHERE lower(application_name) = $3 AND (SELECT count(*) > 1 FROM pg_stat_replication WHERE lower(application_name) = $3)
) risk (code, name) GROUP BY code ORDER BY code`

// risks has the texts for the codes of risksSQL. What is a format for the names.
var risks = map[string]topology.Problem{
	"subscription": {
		What: "the subscriptions %s confirm rows to their publishers before a standby has them",
		Fix:  "run ALTER SUBSCRIPTION NAME SET (synchronous_commit = on) in the database of each",
	},
	"subscription_async": {
		What: "the cluster is async, and has the subscriptions %s",
		Fix:  "run helios settings set replication_mode=semisync, and ALTER SUBSCRIPTION NAME SET (synchronous_commit = on) in the database of each",
	},
	"read_only_database": {
		What: "default_transaction_read_only is on for the databases %s",
		Fix:  "if that is not intended, run ALTER DATABASE NAME RESET default_transaction_read_only in another database",
	},
	"slot_stale": {
		What: "the replication slots %s have not been used since the primary has changed",
		Fix:  "drop each with SELECT pg_drop_replication_slot('NAME')",
	},
	"gate_taken": {
		What: "several replication clients have the application_name of the commit gate: the processes %s",
		Fix:  "find the other client in pg_stat_replication, and give it another application_name",
	},
}

// readRisks returns what endangers the data although the server works.
func (ck *checks) readRisks(ctx context.Context, conn *pgx.Conn) (found []topology.Problem, err error) {
	semisync := ck.cfg.State != nil && ck.cfg.State().Settings.Mode == failover.Semisync
	rows, err := conn.Query(ctx, risksSQL, semisync, ck.files.began(ck.host.current().facts.Timeline).String(), gateName)
	if err != nil {
		return nil, err
	}
	var code, names string
	_, err = pgx.ForEachRow(rows, []any{&code, &names}, func() error {
		found = append(found, topology.Problem{Code: code, What: fmt.Sprintf(risks[code].What, names), Fix: risks[code].Fix})
		return nil
	})
	if ck.cfg.RequireAuth != nil && strings.Contains(ck.cfg.RequireAuth(), "md5") {
		found = append(found, topology.Problem{
			Code: "md5_login", What: "pg_hba.conf has the method md5 for the superuser, so its companion permits that method too",
			Fix: "set password_encryption = scram-sha-256, set the password again, change the method in pg_hba.conf, and restart the companion",
		})
	}
	return found, err
}

// receiverLimit is how long a walreceiver may take none of the WAL that the relay has for it.
const receiverLimit = 10 * time.Second

// frozenSQL returns the walreceiver if it is frozen, or its connection is dead. The parameter is whether it has taken no
// WAL for receiverLimit, in which case it must also have got no message for that time ($2). Otherwise it must have outlived
// wal_receiver_timeout: a walreceiver that runs ends itself after that time without a message (WalReceiverMain in walreceiver.c).
const frozenSQL = `
SELECT coalesce((SELECT pid FROM pg_stat_wal_receiver, pg_settings
                  WHERE name = 'wal_receiver_timeout' AND clock_timestamp() - last_msg_receipt_time >
                        CASE WHEN $1 THEN $2::int ELSE nullif(setting::int8, 0) + 2000 END * interval '1 ms'), 0)`

// checkReceiver ends the walreceiver of a standby if it is frozen. PostgreSQL then starts another one.
func (ck *checks) checkReceiver(ctx context.Context, progress *stallDetector) {
	var pid int
	facts, now := ck.host.current().facts, ck.clock()
	if !facts.Receiver {
		*progress = stallDetector{}
	}
	stuck := progress.update(ck.relay.Replicator().Position().LSN, facts.LSN, now) && now-progress.since >= receiverLimit
	if facts.Receiver && !ck.receiverKeepsUp() {
		limited, cancel := context.WithTimeoutCause(ctx, ck.cfg.HealthTimeout, errSilent)
		defer cancel()
		_ = ck.probeConn.do(limited, func(conn *pgx.Conn) error { // the probe notices a failure
			return conn.QueryRow(limited, frozenSQL, stuck, receiverLimit.Milliseconds()).Scan(&pid)
		})
	}
	news := false
	ck.change(func(c *condition) bool {
		news, c.frozenReceiver = c.frozenReceiver != pid, pid
		return news
	})
	if news && pid != 0 {
		ck.log.WarnContext(ctx, "the WAL receiver is frozen: ending it", "pid", pid, "error", ck.pg.EndChild(pid))
	}
}

// receiverKeepsUp reports whether the standby had all relayed WAL at its last probe.
func (ck *checks) receiverKeepsUp() bool {
	return ck.host.current().facts.LSN >= ck.relay.Replicator().Position().LSN && ck.relay.Status().Connected
}
