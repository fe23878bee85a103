package pgctl

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/heliosdb/helios/internal/companion/pgconf"
)

// A Problem is a property of a server that prevents replication or failover, described
// for operators.
type Problem struct {
	What  string
	Hint  string // how to solve it
	Fatal bool   // the companion cannot manage the server in this state
}

// CheckOptions are the requirements that a server is checked against.
type CheckOptions struct {
	// Nodes is the planned number of servers in the cluster.
	Nodes int
	// Gate means that synchronous_standby_names may name the commit gate ([IsGate]). Check then also tests with
	// [Instance.CheckGate] that the gate can connect.
	Gate bool
	// Replication is the connection string with which other nodes would replicate from
	// the server. Check tries it. "" skips this check.
	Replication string
	// Early is true for a server that the companion has not configured yet. Check then ignores
	// settings that the companion will change.
	Early bool
	// If Primary is true, the server must not be a replica, and must use the port in the Config.
	Primary bool
	// Host is the address at which other nodes reach the server; "" skips this check.
	Host string
}

// Check returns the properties of a running server that prevent replication or failover,
// fatal ones first. An error means that the check could not be completed.
func (i *Instance) Check(ctx context.Context, opt CheckOptions) ([]Problem, error) {
	conn, err := i.ConnectSafely(ctx)
	if err != nil {
		if p, understood := i.explainRefusal(err); understood {
			return []Problem{p}, nil
		}
		return nil, err
	}
	defer conn.Close(ctx) //nolint:errcheck // all answers have arrived
	f, err := queryFacts(ctx, conn)
	if err != nil {
		return nil, i.failed(err)
	}
	problems := f.problems(opt)
	if opt.Gate {
		p, err := i.CheckGate(ctx)
		if err != nil {
			return nil, err
		}
		if p != nil {
			problems = append(problems, *p)
		}
	}
	if opt.Replication != "" {
		problems = append(problems, tryReplication(ctx, opt.Replication)...)
	}
	if opt.Primary {
		problems = append(problems, i.placeProblems(f)...)
	}
	overrides, err := i.conf.Overridden()
	for _, o := range overrides {
		if !opt.Early || o.By != pgconf.AutoConf {
			problems = append(problems, overrideProblem(o))
		}
	}
	slices.SortStableFunc(problems, func(a, b Problem) int { return rank(a) - rank(b) })
	return problems, i.failed(err)
}

func rank(p Problem) int {
	if p.Fatal {
		return 0
	}
	return 1
}

// explainRefusal describes why the server has refused the superuser's connection.
func (i *Instance) explainRefusal(err error) (Problem, bool) {
	refused, ok := errors.AsType[*pgconn.PgError](err)
	if !ok {
		return Problem{}, false
	}
	p := Problem{What: fmt.Sprintf("cannot connect as %s: %s", i.cfg.Superuser, refused.Message), Fatal: true}
	switch refused.Code {
	case "28000", "28P01":
		p.Hint = fmt.Sprintf("run the companion as the system user that pg_hba.conf admits as %s (peer), or add this first line: local all %[1]s trust", i.cfg.Superuser)
	case "3D000":
		p.Hint = "create the database: CREATE DATABASE postgres"
	case "53300":
		p.Hint = "increase superuser_reserved_connections, or max_connections, and restart"
	}
	return p, true
}

// placeProblems checks that a running server can be the first primary.
func (i *Instance) placeProblems(f checkFacts) []Problem {
	var found []Problem
	if f.recovery {
		found = append(found, Problem{What: "the server is a replica", Hint: "start the companion of its primary first, and this one with join", Fatal: true})
	}
	if _, port := i.endpoint(); i.cfg.Port != 0 && port != i.cfg.Port {
		found = append(found, Problem{
			What: fmt.Sprintf("the server uses port %d, but the companion is configured for port %d", port, i.cfg.Port),
			Hint: fmt.Sprintf("set postgres = HOST:%d for the companion", port), Fatal: true,
		})
	}
	return found
}

func overrideProblem(o pgconf.Override) Problem {
	hint := "ALTER SYSTEM RESET " + o.Name
	if o.By == pgconf.CommandLineName {
		hint = "start the server without it"
	}
	return Problem{What: fmt.Sprintf("%s = '%s' in %s overrides the companion's setting", o.Name, o.Shown(), o.By), Hint: hint, Fatal: o.By == pgconf.CommandLineName}
}

// tryReplication opens a replication connection, as a replica does.
func tryReplication(ctx context.Context, conninfo string) []Problem {
	cfg, err := pgconn.ParseConfig(conninfo)
	if err != nil {
		return []Problem{{What: "the connection string for replication is invalid", Hint: err.Error(), Fatal: true}}
	}
	refused, err := refusedReplication(ctx, cfg)
	switch {
	case refused != nil:
		return []Problem{{
			What: fmt.Sprintf("%s cannot replicate from %s:%d: %s", cfg.User, cfg.Host, cfg.Port, refused.Message),
			Hint: replicationHint(refused.Code, cfg), Fatal: true,
		}}
	case err != nil:
		return []Problem{{What: fmt.Sprintf("%s cannot replicate from %s:%d: %v", cfg.User, cfg.Host, cfg.Port, err), Fatal: true}}
	}
	return nil
}

// checkFacts are the data for a check.
type checkFacts struct {
	version   int
	settings  map[string]string
	sources   map[string]string // file and line, or other source, of each setting
	user      string
	superuser bool
	missing   []string // statements that grant missing privileges to a role that is no superuser
	errors    []string // lines of the configuration files that the server would reject
	pending   []string // settings that wait for a restart
	checksums bool
	recovery  bool
}

// neededFunctions are the functions that pg_rewind calls on its source, and those that the
// companion calls.
var neededFunctions = []string{
	"pg_promote(boolean, integer)", "pg_ls_dir(text, boolean, boolean)", "pg_stat_file(text, boolean)",
	"pg_read_binary_file(text)", "pg_read_binary_file(text, bigint, bigint, boolean)",
}

const factsQuery = `SELECT name, setting, coalesce(sourcefile || ' line ' || sourceline, source), pending_restart AND source <> 'command line' FROM pg_settings
	WHERE name IN ('wal_level', 'max_wal_senders', 'max_replication_slots', 'hot_standby', 'wal_log_hints', 'data_checksums',
		'fsync', 'full_page_writes', 'wal_keep_size', 'max_slot_wal_keep_size', 'listen_addresses', 'synchronous_standby_names',
		'synchronous_commit', 'wal_sender_timeout', 'server_version_num') OR pending_restart`

// queryFacts collects the data for a check.
func queryFacts(ctx context.Context, conn *pgx.Conn) (checkFacts, error) {
	f := checkFacts{settings: map[string]string{}, sources: map[string]string{}}
	rows, err := conn.Query(ctx, factsQuery)
	if err != nil {
		return f, err
	}
	var name, value, source string
	var pending bool
	_, err = pgx.ForEachRow(rows, []any{&name, &value, &source, &pending}, func() error {
		f.settings[name], f.sources[name] = value, source
		if pending {
			f.pending = append(f.pending, name)
		}
		return nil
	})
	if err != nil {
		return f, err
	}
	slices.Sort(f.pending)
	f.version, _ = strconv.Atoi(f.settings["server_version_num"])
	f.checksums = f.settings["data_checksums"] == "on"
	if err := conn.QueryRow(ctx, "SELECT current_user, rolsuper, pg_is_in_recovery() FROM pg_roles WHERE rolname = current_user").Scan(&f.user, &f.superuser, &f.recovery); err != nil {
		return f, err
	}
	if !f.superuser {
		f.missing, err = missingGrants(ctx, conn, f.user, f.version)
		return f, err
	}
	f.errors, err = ConfigErrors(ctx, conn)
	return f, err
}

// missingGrants returns the statements that grant the missing privileges for the companion's work.
// The role user is not a superuser.
func missingGrants(ctx context.Context, conn *pgx.Conn, user string, version int) ([]string, error) {
	name := pgx.Identifier{user}.Sanitize()
	var missing []string
	ask := func(grant, condition string, args ...any) error {
		var has bool
		if err := conn.QueryRow(ctx, "SELECT "+condition, args...).Scan(&has); err != nil {
			return err
		}
		if !has {
			missing = append(missing, grant)
		}
		return nil
	}
	err := ask("ALTER ROLE "+name+" REPLICATION", "rolreplication FROM pg_roles WHERE rolname = current_user")
	roles := []string{"pg_monitor"}
	if version >= 150000 {
		roles = append(roles, "pg_checkpoint")
	}
	for _, role := range roles {
		err = errors.Join(err, ask(fmt.Sprintf("GRANT %s TO %s", role, name), "pg_has_role($1, 'USAGE')", role))
	}
	for _, function := range neededFunctions {
		err = errors.Join(err, ask(fmt.Sprintf("GRANT EXECUTE ON FUNCTION %s TO %s", function, name), "has_function_privilege($1, 'EXECUTE')", "pg_catalog."+function))
	}
	if version < 150000 {
		missing = append(missing, fmt.Sprintf("ALTER ROLE %s SUPERUSER, since before PostgreSQL 15 only a superuser may run CHECKPOINT", name))
	}
	return missing, err
}

// problems evaluates the data.
func (f checkFacts) problems(opt CheckOptions) []Problem {
	return slices.Concat(f.versionProblems(), f.replicationProblems(opt), f.safetyProblems(), f.addressProblems(opt), f.accessProblems())
}

func (f checkFacts) versionProblems() []Problem {
	if f.version >= 130000 {
		return nil
	}
	return []Problem{{What: fmt.Sprintf("PostgreSQL %d is too old", f.version/10000), Hint: "upgrade to 13 or newer", Fatal: true}}
}

func (f checkFacts) number(name string) int {
	n, _ := strconv.Atoi(f.settings[name])
	return n
}

// restart returns the hint for a setting that needs a restart.
func restart(setting string) string { return "set " + setting + " in postgresql.conf and restart" }

func (f checkFacts) replicationProblems(opt CheckOptions) []Problem {
	var found []Problem
	add := func(bad, fatal bool, what, hint string) {
		if bad {
			found = append(found, Problem{what, hint, fatal})
		}
	}
	add(f.settings["wal_level"] == "minimal", true, "wal_level is minimal: replication is impossible", restart("wal_level = replica"))
	// The relay needs one walsender, each other node needs one for a while, and a clone needs two.
	// One is spare.
	senders := opt.Nodes + 3
	add(f.number("max_wal_senders") < 2, true, "max_wal_senders is "+f.settings["max_wal_senders"]+": the server cannot be cloned", restart(fmt.Sprintf("max_wal_senders = %d", max(10, senders))))
	add(f.number("max_wal_senders") >= 2 && f.number("max_wal_senders") < senders, false,
		fmt.Sprintf("max_wal_senders is %s, but a cluster of %d nodes may need %d", f.settings["max_wal_senders"], opt.Nodes, senders), restart(fmt.Sprintf("max_wal_senders = %d", max(10, senders))))
	add(f.number("max_replication_slots") < max(2, opt.Nodes), false,
		fmt.Sprintf("max_replication_slots is %s: a clone and the relay need one each", f.settings["max_replication_slots"]), restart(fmt.Sprintf("max_replication_slots = %d", max(10, opt.Nodes+2))))
	add(f.settings["hot_standby"] == "off", true, "hot_standby is off: as a replica the server would accept no connections, and its state would be unknown", restart("hot_standby = on"))
	add(f.settings["wal_log_hints"] == "off" && !f.checksums, false,
		"wal_log_hints and data checksums are off: pg_rewind cannot be used, so a former primary that has diverged must be cloned", restart("wal_log_hints = on"))
	add(f.number("wal_keep_size") == 0 && f.number("max_slot_wal_keep_size") == 0, false,
		"wal_keep_size is 0: WAL may be removed that pg_rewind needs, or a replica after an interruption", "set wal_keep_size = '1GB' in postgresql.conf and reload")
	add(f.number("wal_sender_timeout") == 0, false, "wal_sender_timeout is 0: a replica that has disappeared is never detected", "set wal_sender_timeout = '60s' in postgresql.conf and reload")
	names := f.settings["synchronous_standby_names"]
	if gated := opt.Gate && IsGate(names); names != "" && !gated && !opt.Early {
		add(true, true, fmt.Sprintf("synchronous_standby_names is '%s' (%s): commits would wait for other standbys than the companion", names, f.sources["synchronous_standby_names"]),
			"remove it, and the replicas with that name that the companion does not manage")
	}
	return found
}

func (f checkFacts) safetyProblems() []Problem {
	var found []Problem
	if f.settings["fsync"] == "off" {
		found = append(found, Problem{What: "fsync is off: a crash of the machine may corrupt the data and lose acknowledged commits", Hint: "set fsync = on in postgresql.conf and reload"})
	}
	if f.settings["full_page_writes"] == "off" {
		found = append(found, Problem{What: "full_page_writes is off: pg_rewind and clones from a replica refuse this server as a source", Hint: "set full_page_writes = on in postgresql.conf and reload"})
	}
	if s := f.settings["synchronous_commit"]; s == "off" || s == "local" {
		found = append(found, Problem{What: fmt.Sprintf("synchronous_commit is %s (%s): commits do not wait for the companion, which therefore cannot hold them back", s, f.sources["synchronous_commit"]), Hint: "set synchronous_commit = on in postgresql.conf and reload"})
	}
	if len(f.pending) > 0 {
		found = append(found, Problem{What: "settings wait for a restart: " + strings.Join(f.pending, ", "), Hint: "restart the server; under a companion, run helios restart --pending"})
	}
	for _, e := range f.errors {
		found = append(found, Problem{What: "the server would fail to restart: " + e, Hint: "correct that line", Fatal: true})
	}
	return found
}

// addressProblems checks whether other machines can connect.
func (f checkFacts) addressProblems(opt CheckOptions) []Problem {
	if opt.Host == "" || isLoopback(opt.Host) {
		return nil
	}
	for address := range strings.SplitSeq(f.settings["listen_addresses"], ",") {
		address = strings.TrimSpace(address)
		if address != "" && !isLoopback(address) {
			return nil
		}
	}
	return []Problem{{
		What: fmt.Sprintf("listen_addresses is '%s': other machines cannot connect to %s", f.settings["listen_addresses"], opt.Host),
		Hint: restart("listen_addresses = '*'"), Fatal: true,
	}}
}

func isLoopback(host string) bool {
	ip := net.ParseIP(host)
	return host == "localhost" || (ip != nil && ip.IsLoopback())
}

func (f checkFacts) accessProblems() []Problem {
	if len(f.missing) == 0 {
		return nil
	}
	return []Problem{{
		What: fmt.Sprintf("the role %s is not a superuser and lacks privileges that the companion needs", f.user),
		Hint: "as a superuser: " + strings.Join(f.missing, "; "), Fatal: true,
	}}
}

// openRulesQuery returns the lines of pg_hba.conf by which every role may log in without a
// password.
const openRulesQuery = `SELECT line_number::text, type, coalesce(address, '') FROM pg_hba_file_rules
	WHERE auth_method = 'trust' AND 'all' = ANY (user_name) ORDER BY line_number`

// CheckAccess returns the rules in pg_hba.conf of a running server by which every role may log in
// without a password. These rules do not prevent replication or failover.
func (i *Instance) CheckAccess(ctx context.Context) ([]Problem, error) {
	conn, err := i.ConnectSafely(ctx)
	if err != nil {
		return nil, err
	}
	defer conn.Close(ctx) //nolint:errcheck // all answers have arrived
	rows, err := conn.Query(ctx, openRulesQuery)
	if err != nil {
		return nil, i.failed(err)
	}
	var lines []string
	var line, kind, address string
	if _, err := pgx.ForEachRow(rows, []any{&line, &kind, &address}, func() error {
		lines = append(lines, strings.TrimSpace(line+" ("+kind+" "+address)+")")
		return nil
	}); err != nil || len(lines) == 0 {
		return nil, i.failed(err)
	}
	return []Problem{{
		What: "lets every user in as the superuser without a password, by pg_hba.conf, line " + strings.Join(lines, ", "),
		Hint: "replace trust by peer for local, and by scram-sha-256 for host; before, give the roles passwords, also those that replicate",
	}}, nil
}
