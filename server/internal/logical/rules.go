package logical

import (
	"context"
	"fmt"
	"net"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"
	"golang.org/x/sys/unix"
)

// A ruleChecker finds out whether PostgreSQL would admit the clients of the gate without a password or a certificate. It
// is safe for concurrent use.
//
// PostgreSQL does not show the rules in force: pg_hba_file_rules reads the files. So the checker judges the files after each
// reload, and keeps that result until the next one.
type ruleChecker struct {
	ask     func(context.Context, func(*pgx.Conn) error) error // uses a session that stays open
	connect func(context.Context) (*pgx.Conn, error)

	mu        sync.Mutex
	noticedAt time.Time // when the session of ask had last noticed a reload
	loadedAt  time.Time // when the postmaster had last reloaded
	inForce   error     // why the rules of that reload close the gate; nil if they do not
}

// A ruleError says why the rules close the gate.
type ruleError struct{ cause, remedy string }

// Error implements error.
func (e *ruleError) Error() string { return e.cause + ": " + e.remedy }

// check returns a *ruleError if the rules in force, or those of the next reload, may admit a client without a secret.
func (c *ruleChecker) check(ctx context.Context) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	var now ruleFiles
	err := c.ask(ctx, func(conn *pgx.Conn) (err error) {
		now, err = readRuleFiles(ctx, conn)
		return err
	})
	if err != nil {
		return err
	}
	if !now.loadedAt.Equal(c.noticedAt) {
		if err := c.judgeReload(ctx); err != nil {
			return err
		}
		c.noticedAt = now.loadedAt
	}
	if err := now.trustError(ctx); err != nil {
		return err
	}
	return c.inForce
}

// judgeReload judges the rules of the last reload. It needs a new session: an older one reloads only at its next
// statement, and pg_conf_load_time is then too late (ConfigReloadPending in PostgresMain, postgres.c).
func (c *ruleChecker) judgeReload(ctx context.Context) error {
	conn, err := c.connect(ctx)
	if err != nil {
		return err
	}
	defer conn.Close(ctx) //nolint:errcheck // it was only queried
	files, err := readRuleFiles(ctx, conn)
	if err != nil || files.loadedAt.Equal(c.loadedAt) {
		return err
	}
	c.loadedAt = files.loadedAt
	broken := slices.ContainsFunc(files.rules, func(r rule) bool { return r.Broken })
	switch {
	case broken, len(files.rules) == 0: // the old rules have stayed (load_hba in hba.c)
		c.inForce = &ruleError{"pg_hba.conf has errors, so the rules in force are not known", "correct the file, and run SELECT pg_reload_conf()"}
	case files.changedSinceReload():
		c.inForce = &ruleError{"pg_hba.conf has changed since the last reload, so the rules in force are not known", "run SELECT pg_reload_conf()"}
	default:
		c.inForce = files.trustError(ctx)
	}
	return nil
}

// ruleFiles are pg_hba.conf and the files that it includes, as they are on disk.
type ruleFiles struct {
	loadedAt time.Time // pg_conf_load_time
	main     string    // the path of pg_hba.conf
	rules    []rule
}

// A rule is a line of pg_hba.conf.
type rule struct {
	File             string
	Line             int
	Broken           bool
	NeedsNoSecret    bool // it is for TCP, and needs neither a password nor a certificate
	Address, Netmask string
}

// rulesSQL returns the rules. With ident, PostgreSQL would ask for the user of the companion, not of the client. The
// column file_name exists since PostgreSQL 16.
const rulesSQL = `
SELECT coalesce(to_jsonb(r) ->> 'file_name', current_setting('hba_file')), coalesce(line_number, 0), error IS NOT NULL AND type IS NULL,
       coalesce(type LIKE 'host%' AND auth_method IN ('trust', 'ident'), false)
         AND NOT EXISTS (SELECT FROM unnest(options) o WHERE type = 'hostssl' AND o LIKE 'clientcert=verify-%'),
       coalesce(address, ''), coalesce(netmask, '')
  FROM pg_hba_file_rules r`

func readRuleFiles(ctx context.Context, conn *pgx.Conn) (files ruleFiles, err error) {
	if err := conn.QueryRow(ctx, "SELECT pg_conf_load_time(), current_setting('hba_file')").Scan(&files.loadedAt, &files.main); err != nil {
		return files, err
	}
	rows, err := conn.Query(ctx, rulesSQL)
	if err != nil {
		return files, err
	}
	files.rules, err = pgx.CollectRows(rows, pgx.RowToStructByPos[rule])
	return files, err
}

// changedSinceReload uses the time of the last change of each inode, because mv and cp -p keep the time of the content.
func (f *ruleFiles) changedSinceReload() bool {
	changed := func(path string) bool {
		var info unix.Stat_t
		if unix.Stat(path, &info) != nil {
			return true
		}
		return time.Unix(info.Ctim.Unix()).After(f.loadedAt)
	}
	return changed(f.main) || slices.ContainsFunc(f.rules, func(r rule) bool { return changed(r.File) })
}

// trustError returns a *ruleError for the first rule that admits the gate's address without a secret.
func (f *ruleFiles) trustError(ctx context.Context) error {
	for _, r := range f.rules {
		if r.NeedsNoSecret && r.matchesGate(ctx) {
			return &ruleError{
				fmt.Sprintf("line %d of %s admits %s without a password, and so would admit every client", r.Line, r.File, GateAddress),
				"narrow its address, and run SELECT pg_reload_conf()",
			}
		}
	}
	return nil
}

// matchesGate reports whether the address of the rule may match GateAddress (check_hba in hba.c).
func (r *rule) matchesGate(ctx context.Context) bool {
	gate := net.ParseIP(GateAddress).To4()
	switch {
	case r.Netmask != "":
		isIPv6 := strings.Contains(r.Address, ":")
		mask := net.IPMask(net.ParseIP(r.Netmask).To4())
		return !isIPv6 && net.ParseIP(r.Address).Mask(mask).Equal(gate.Mask(mask))
	case r.Address == "all", r.Address == "samenet":
		return true
	case r.Address == "samehost":
		own, err := net.InterfaceAddrs()
		return err != nil || slices.ContainsFunc(own, func(a net.Addr) bool { return strings.HasPrefix(a.String(), GateAddress+"/") })
	}
	// Some resolvers give the names of this machine to all loopback addresses.
	host, _ := os.Hostname()                                     // without it, the other names count
	names, _ := net.DefaultResolver.LookupAddr(ctx, GateAddress) // usually there is none
	return slices.ContainsFunc(append(names, "localhost", host), func(name string) bool {
		name, pattern := strings.ToLower(strings.TrimSuffix(name, ".")), strings.ToLower(r.Address)
		isSuffix := strings.HasPrefix(pattern, ".")
		return name == pattern || (isSuffix && strings.HasSuffix(name, pattern))
	})
}
