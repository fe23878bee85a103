package doctor

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/heliosdb/helios/internal/companion/certs"
	"github.com/heliosdb/helios/internal/companion/pgctl"
	"github.com/heliosdb/helios/internal/companion/space"
	"github.com/heliosdb/helios/server/api"
	"github.com/heliosdb/helios/server/client"
)

// A Request configures a check.
type Request struct {
	Addrs   []string // addresses of companions
	Options client.Options

	// Connect returns the configuration for SQL connections to the PostgreSQL server at
	// host:port. nil disables checks over SQL.
	Connect func(addr string) (*pgx.ConnConfig, error)
	Servers []string // host:port of further servers to check, besides the members

	PGData, State string // directories on this machine; "" for none
	Superuser     string // role for connections to the server in PGData; "" for postgres
	Certs         string // directory with certificates; "" for none
	Timeout       time.Duration
	Secrets       []string // passwords and tokens to remove from findings
	Apart         bool     // each node gets its own finding, also if other nodes have an equal one
}

// Look checks the companions, the servers and this machine, and returns the findings,
// outages first. Each cause is followed by its effects. Look returns when all have answered or the time limit is over.
func Look(ctx context.Context, r Request) []Finding { return look(ctx, r).diagnose() }

// look collects all answers concurrently.
func look(ctx context.Context, r Request) *picture {
	began := time.Now()
	p := &picture{Now: began, Addrs: r.Addrs, secrets: r.Secrets, apart: r.Apart}
	asked, err := client.New(r.Addrs, r.Options)
	if err != nil {
		p.Err = err
	} else {
		defer asked.Close()
		p.Overview, p.Err = steadyOverview(ctx, asked)
	}
	var looking sync.WaitGroup
	p.lookAtCompanions(ctx, r, &looking)
	p.lookAtServers(ctx, r, &looking)
	if p.Overview != nil {
		looking.Go(func() { p.Parameters, _ = asked.Parameters(ctx) }) // an earlier release does not know the query
	}
	p.Local = lookHere(ctx, r, max(1, len(p.Companions)), began)
	looking.Wait()
	p.identifyServers()
	p.lookAgain(ctx, r)
	p.Local.Jumped = time.Now().Round(0).Sub(began.Round(0)) - time.Since(began)
	return p
}

// An election and the start of a new primary take less than steadyTimeout. Only states that last
// longer are reported.
const (
	steadyTimeout = 3 * time.Second
	retryInterval = 200 * time.Millisecond
)

// steadyOverview repeats the query until the cluster is in a steady state, for at most
// steadyTimeout.
func steadyOverview(ctx context.Context, c *client.Client) (*api.Overview, error) {
	patience := time.NewTimer(steadyTimeout)
	defer patience.Stop()
	for {
		o, err := c.Cluster(ctx)
		if err != nil || isSteady(o) {
			return o, err
		}
		select {
		case <-time.After(retryInterval):
		case <-patience.C:
			return o, nil
		case <-ctx.Done():
			return o, nil
		}
	}
}

// isSteady reports whether the cluster is in a steady state: there is a leader with reports
// of every member, and the replicas receive WAL.
func isSteady(o *api.Overview) bool {
	if o.Leader.Name == "" || o.Bulletin == nil || o.Bulletin.Hold {
		return false
	}
	for _, m := range o.Members {
		at := slices.IndexFunc(o.Bulletin.Nodes, nodeNamed(m.Name))
		if at < 0 {
			return false
		}
		n := &o.Bulletin.Nodes[at]
		if n.Ahead || n.OtherSystemID != 0 || isForeignPrimary(o.Bulletin, *n) { // waiting does not help: an operator must intervene
			continue
		}
		connecting := n.Role == "replica" && n.State == "up" && !n.Streaming
		if n.State == stateUnknown || n.State == "starting" || connecting {
			return false
		}
	}
	return true
}

// lookAtCompanions queries the companion of each member.
func (p *picture) lookAtCompanions(ctx context.Context, r Request, looking *sync.WaitGroup) {
	if p.Overview == nil {
		return
	}
	p.Companions = make([]companionAnswer, len(p.Overview.Members))
	for i, m := range p.Overview.Members {
		c := &p.Companions[i]
		c.Member = m
		looking.Go(func() { c.Sight, c.Err = lookAt(ctx, r, m.Companion) })
	}
}

// lookAt returns the health of one companion's node.
func lookAt(ctx context.Context, r Request, addr string) (*client.Sight, error) {
	asked, err := client.New([]string{addr}, r.Options)
	if err != nil {
		return nil, err
	}
	defer asked.Close()
	return asked.Look(ctx)
}

// lookAgain queries the companions a second time, to detect clocks that have jumped.
func (p *picture) lookAgain(ctx context.Context, r Request) {
	var looking sync.WaitGroup
	for i := range p.Companions {
		if c := &p.Companions[i]; c.Sight != nil {
			looking.Go(func() { c.Later, _ = lookAt(ctx, r, c.Member.Companion) }) // errors are ignored: the companion has answered before
		}
	}
	looking.Wait()
}

// lookAtServers queries all PostgreSQL servers over SQL.
func (p *picture) lookAtServers(ctx context.Context, r Request, looking *sync.WaitGroup) {
	if r.Connect == nil {
		return
	}
	names := map[string]string{}
	addrs := slices.Clone(r.Servers)
	if p.Overview != nil {
		for _, m := range p.Overview.Members {
			if m.Postgres != "" {
				names[m.Postgres] = m.Name
				addrs = append(addrs, m.Postgres)
			}
		}
	}
	seen := map[string]bool{}
	for _, addr := range addrs {
		if seen[addr] {
			continue
		}
		seen[addr] = true
		s := serverAnswer{Addr: addr, Node: addr}
		if name := names[addr]; name != "" {
			s.Node, s.Member = name, true
		}
		p.Servers = append(p.Servers, s)
	}
	for i := range p.Servers {
		s := &p.Servers[i]
		looking.Go(func() { s.Err = s.look(ctx, r, p.isUpgraded()) })
	}
}

// sameStart is the largest difference between a server's start time as reported by its
// companion and by itself.
const sameStart = 1500 * time.Millisecond

// identifyServers finds members that were queried at another address than their own. It recognizes
// them by the start time of the server, and sets their names. If there are several answers for such
// a member, it keeps only one: that from the member's own address, if it has answered there.
func (p *picture) identifyServers() {
	if p.Overview == nil || p.Overview.Bulletin == nil {
		return
	}
	answered := map[string]bool{}
	for i := range p.Servers {
		if s := &p.Servers[i]; s.Member && s.Err == nil {
			answered[s.Node] = true
		}
	}
	elsewhere := map[string]bool{} // members that answered only at another address
	var kept []serverAnswer
	for _, s := range p.Servers {
		name := p.startedAt(s.StartedAt)
		if s.Member || s.Err != nil || name == "" {
			kept = append(kept, s)
		} else if !answered[name] {
			s.Node, s.Member, answered[name], elsewhere[name] = name, true, true, true
			kept = append(kept, s)
		}
	}
	p.Servers = slices.DeleteFunc(kept, func(s serverAnswer) bool { return s.Err != nil && elsewhere[s.Node] })
}

// startedAt returns the member whose server started at t; "" if there is none.
func (p *picture) startedAt(t time.Time) string {
	for i := range p.Overview.Bulletin.Nodes {
		if n := &p.Overview.Bulletin.Nodes[i]; n.StartedAt.Sub(t).Abs() < sameStart {
			return n.Name
		}
	}
	return ""
}

// look queries one server.
func (s *serverAnswer) look(ctx context.Context, r Request, upgraded bool) error {
	ctx, cancel := context.WithTimeoutCause(ctx, r.Timeout, fmt.Errorf("no answer within %v", r.Timeout))
	defer cancel()
	conf, err := r.Connect(s.Addr)
	if err != nil {
		return err
	}
	pgctl.SafeSession(&conf.Config)
	conn, err := pgx.ConnectConfig(ctx, conf)
	if err != nil {
		return err
	}
	defer conn.Close(context.WithoutCancel(ctx)) //nolint:errcheck // nothing was written
	if err := s.lookAtSettings(ctx, conn); err != nil {
		return err
	}
	if err := s.lookAtArchive(ctx, conn); err != nil {
		return err
	}
	if err := s.lookAtSlots(ctx, conn); err != nil {
		return err
	}
	s.lookAtDatabases(ctx, conn, upgraded && !s.InRecovery)
	return nil
}

// lookAtArchive finds out whether the last attempt to archive WAL has failed.
func (s *serverAnswer) lookAtArchive(ctx context.Context, conn *pgx.Conn) error {
	// A replica archives only with archive_mode = always. Its statistics may be from its time as the primary.
	return conn.QueryRow(ctx, `SELECT coalesce((SELECT last_failed_wal FROM pg_stat_archiver
		WHERE last_failed_time > coalesce(last_archived_time, '-infinity')
		AND current_setting('archive_mode') = ANY (CASE WHEN pg_is_in_recovery() THEN '{always}' ELSE '{on,always}' END::text[])), '')`).Scan(&s.Unarchived)
}

// checkedSettings are the parameters that the checks need.
var checkedSettings = []string{"wal_log_hints", "data_checksums", "synchronous_standby_names", "max_wal_senders", "max_slot_wal_keep_size"}

func (s *serverAnswer) lookAtSettings(ctx context.Context, conn *pgx.Conn) error {
	var id int64
	err := conn.QueryRow(ctx, `SELECT r.recovery, CASE WHEN r.recovery THEN pg_is_wal_replay_paused() ELSE false END,
		pg_postmaster_start_time(), system_identifier FROM pg_control_system(), (SELECT pg_is_in_recovery() AS recovery) r`).
		Scan(&s.InRecovery, &s.ReplayPaused, &s.StartedAt, &id)
	if err != nil {
		return err
	}
	s.SystemID, s.Settings = uint64(id), map[string]string{}
	rows, err := conn.Query(ctx, "SELECT name, coalesce(setting, ''), pending_restart AND source <> 'command line' FROM pg_settings WHERE name = ANY($1) OR pending_restart ORDER BY name", checkedSettings)
	if err != nil {
		return err
	}
	var name, value string
	var pending bool
	_, err = pgx.ForEachRow(rows, []any{&name, &value, &pending}, func() error {
		s.Settings[name] = value
		if pending {
			s.Pending = append(s.Pending, name)
		}
		return nil
	})
	return err
}

func (s *serverAnswer) lookAtSlots(ctx context.Context, conn *pgx.Conn) error {
	rows, err := conn.Query(ctx, `SELECT slot_name, active, coalesce(wal_status, ''),
		coalesce(pg_wal_lsn_diff(CASE WHEN pg_is_in_recovery()
			THEN greatest(pg_last_wal_receive_lsn(), pg_last_wal_replay_lsn())
			ELSE pg_current_wal_lsn() END, restart_lsn), 0)::bigint,
		slot_type = 'logical' AND NOT temporary, coalesce(to_jsonb(s) ->> 'failover', 'false') = 'true',
		coalesce(to_jsonb(s) ->> 'synced', 'false') = 'true', to_jsonb(s) ? 'failover'
		FROM pg_replication_slots s`) // failover and synced are new in PostgreSQL 17
	if err != nil {
		return err
	}
	s.Slots, err = pgx.CollectRows(rows, pgx.RowToStructByPos[slotAnswer])
	return err
}

// lookHere reads the files of this machine.
func lookHere(ctx context.Context, r Request, nodes int, now time.Time) machineAnswer {
	l := machineAnswer{PGData: r.PGData}
	if r.PGData != "" {
		l.lookAtData(ctx, r, nodes)
		l.addDisk("PostgreSQL", r.PGData)
	}
	if r.State != "" {
		l.addDisk("the companion", r.State)
	}
	if r.Certs != "" {
		l.Certs, l.CertsErr = certs.Show(r.Certs, now)
	}
	return l
}

// lookAtData reads the control file, and queries the server if it runs.
func (l *machineAnswer) lookAtData(ctx context.Context, r Request, nodes int) {
	dir, err := filepath.Abs(l.PGData)
	if err != nil {
		l.ControlErr = err
		return
	}
	instance, err := pgctl.New(pgctl.Config{Dir: dir, Detached: true, Superuser: r.Superuser})
	if err != nil {
		l.ControlErr = err
		return
	}
	data, err := instance.ControlData(ctx)
	if err != nil {
		l.ControlErr = err
		return
	}
	l.Control = &data
	l.lookAtServer(ctx, instance, nodes, r.Timeout)
}

// lookAtServer checks the server that runs in the data directory, if any.
func (l *machineAnswer) lookAtServer(ctx context.Context, i *pgctl.Instance, nodes int, patience time.Duration) {
	ctx, cancel := context.WithTimeoutCause(ctx, patience, fmt.Errorf("no answer within %v", patience))
	defer cancel()
	defer i.Release() // Close would stop the server
	running, err := i.Adopt(ctx)
	if err == nil && running {
		l.Problems, err = i.Check(ctx, pgctl.CheckOptions{Nodes: nodes, Gate: true})
		l.Access, _ = i.CheckAccess(ctx) // fails if the role is no superuser, which is already in Problems
	}
	if err != nil {
		l.Problems = append(l.Problems, pgctl.Problem{
			What: "cannot be checked: " + err.Error(), Fatal: true,
			Hint: "run this command as the owner of the data directory; see PostgreSQL's log; if the server is starting, wait",
		})
	}
}

// addDisk records the free space for dir, which need not exist yet.
func (l *machineAnswer) addDisk(what, dir string) {
	at := dir
	for {
		if _, err := os.Stat(at); err == nil || filepath.Dir(at) == at {
			break
		}
		at = filepath.Dir(at)
	}
	if d, err := space.Of(at); err == nil {
		l.Disks = append(l.Disks, diskAnswer{What: what, Dir: dir, Free: d.Free, Total: d.Total})
	}
}
