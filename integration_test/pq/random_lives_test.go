package pq_test

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/companion/pgctl"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// Each random program runs with the old driver and then with helios, and must see the same. It opens, shares and closes
// connectors and handles, rests, and changes its environment and its password.
func TestRandomProgramsLiveAsWithTheirOldDriver(t *testing.T) {
	tier.CI(t)
	t.Setenv("HELIOS_TEST_TLS", "") // the test has its own pg_hba.conf
	w := newWorld(t)
	t.Logf("-pq-seed %d", *seed)
	for _, libraries := range [][2]library{{pgxLibrary, heliosLibrary}, {pqLibrary, heliosPQLibrary}} {
		for i := range uint64(tier.Size(1, 12)) {
			t.Run(fmt.Sprintf("%s-%d", libraries[1].name, i), func(t *testing.T) {
				want, got := w.live(t, libraries[0], *seed+i), w.live(t, libraries[1], *seed+i)
				for j := range want {
					if got[j] != want[j] {
						t.Fatalf("after\n%s\n got %s\nwant %s", strings.Join(want[:j], "\n"), got[j], want[j])
					}
				}
			})
		}
	}
}

// A world has a primary and a replica with two databases, and the password file of the user app.
type world struct {
	*pgtest.Cluster
	admins   map[string]*sql.DB // by database
	passfile string
	renewals int
}

const lifeSchema = `CREATE SCHEMA shop AUTHORIZATION app;
	SET ROLE app;
	CREATE TABLE public.orders (id serial);
	CREATE TABLE shop.orders (id serial);
	CREATE FUNCTION place() RETURNS void LANGUAGE plpgsql AS $$BEGIN EXECUTE 'INSERT INTO orders DEFAULT VALUES'; END$$;
	RESET ROLE`

func newWorld(t *testing.T) *world {
	t.Helper()
	ctx := pgtest.Context(t)
	hba := filepath.Join(harness.TempDirOfServers(t), "hba.conf") // SCRAM would cost most of the test's time
	pgtest.OK(t, pgctl.WriteFile(hba, "local all,replication all trust\nhost all app all md5\nhost all,replication all all trust\n"))
	c := pgtest.New(t, pgtest.Options{Replicas: 1, Database: "compared", Settings: map[string]string{"hba_file": hba, "password_encryption": "md5"}})
	w := &world{Cluster: c, admins: map[string]*sql.DB{}, passfile: filepath.Join(t.TempDir(), "pgpass")}
	pgtest.OK(t, c.CreateUser(ctx, "app", ""))
	for _, database := range []string{"east", "west"} {
		pgtest.OK(t, c.Primary().Exec(ctx, "CREATE DATABASE "+database+" OWNER app"))
		w.admins[database] = openAs(t, "postgres", inDatabase(c.Primary().DSN(), database))
		harness.Exec(t, ctx, w.admins[database], lifeSchema)
	}
	w.renewPassword(t)
	t.Setenv("PGPASSFILE", w.passfile)
	t.Setenv("HELIOS_DRIVER_DEFAULTS", "consistency=global&sleep_after=1s") // a handle reads what another has written
	return w
}

func (w *world) renewPassword(t *testing.T) {
	t.Helper()
	ctx := pgtest.Context(t)
	w.renewals++
	pgtest.OK(t, w.Primary().Exec(ctx, fmt.Sprintf("ALTER ROLE app PASSWORD 'secret%d'", w.renewals)))
	pgtest.OK(t, os.WriteFile(w.passfile, fmt.Appendf(nil, "*:*:*:app:secret%d\n", w.renewals), 0o600))
	pgtest.OK(t, w.WaitCaughtUp(ctx))
}

// dsn returns a URL without a database and a password. The old drivers get only the primary.
func (w *world) dsn(t *testing.T, l library) string {
	t.Helper()
	nodes := w.Nodes
	if !strings.HasPrefix(l.name, "helios") {
		nodes = nodes[:1]
	}
	hosts := make([]string, len(nodes))
	for i, n := range nodes {
		hosts[i] = n.Addr()
	}
	return "postgres://app@" + strings.Join(hosts, ",") + "?sslmode=disable"
}

// live runs the program of a seed, and returns what it has done and seen.
func (w *world) live(t *testing.T, l library, seed uint64) []string {
	t.Helper()
	for _, admin := range w.admins {
		harness.Exec(t, pgtest.Context(t), admin, "TRUNCATE public.orders, shop.orders RESTART IDENTITY")
	}
	p := &life{t: t, world: w, library: l, chooser: chooserOf(seed), dsn: w.dsn(t, l)}
	defer p.closeAll(true)
	p.move()
	for range tier.Size(30, 60) {
		switch n := p.IntN(20); {
		case len(p.handles) == 0, n < 4 && len(p.handles) < 4:
			p.open()
		case n < 6:
			p.close(pick(p.chooser, p.handles...))
		case n == 6:
			p.move()
		case n == 7:
			p.renew()
		case n < 10:
			p.rest(pick(p.chooser, p.handles...))
		default:
			p.use(pick(p.chooser, p.handles...), pick(p.chooser, lifeStories...)...)
		}
	}
	return p.seen
}

var (
	look    = scan[string]("SELECT concat_ws(' ', current_database(), current_setting('work_mem'), current_setting('app.tenant', true), count(*), max(id)) FROM orders")
	order   = exec("INSERT INTO orders DEFAULT VALUES")
	lastval = query("SELECT lastval()")

	lifeStories = [][]step{
		{look},
		{ping, prepared("SELECT count(*) FROM orders WHERE id > $1", 1)},
		{order, lastval, look},
		{exec("SELECT place()"), look, lastval},
		{beginTx, order, lastval, commit, look},
		{beginTx, order, look, rollback, look},
		{beginReadOnly, look, commit},
		{exec("INSERT INTO orders VALUES (1 / 0)"), look},
	}
)

// A life is one run of a program.
type life struct {
	t *testing.T
	chooser
	world   *world
	library library
	dsn     string

	connectors []driver.Connector
	handles    []*lifeHandle
	opened     int
	seen       []string
}

type lifeHandle struct {
	client
	name      string
	closePool func()
	rereads   bool // the old driver reads the environment and the password file for each connection
	moved     bool // so its next connection would be to another database
}

func (p *life) note(format string, args ...any) {
	p.seen = append(p.seen, fmt.Sprintf(format, args...))
}

// open opens a handle with one connection, in one of the ways of the library.
func (p *life) open() {
	p.opened++
	h := &lifeHandle{name: fmt.Sprint("db", p.opened), closePool: func() {}}
	hooks, way := hooks{p.IntN(2) == 0, p.IntN(2) == 0, p.IntN(2) == 0}, p.IntN(6)
	var err error
	switch {
	case way == 0:
		p.note("%s: sql.Open", h.name)
		h.db, err = sql.Open(p.library.name, p.dsn)
		h.rereads = true
	case way <= 2:
		p.note("%s: a wrapper of Driver.Open", h.name)
		h.db = sql.OpenDB(connectorFunc(func(context.Context) (driver.Conn, error) { return p.library.driver.Open(p.dsn) }))
		h.rereads = true
	case way == 3 && p.library.pool != nil:
		p.note("%s: a pool with %+v", h.name, hooks)
		config, configErr := hooks.config(p.dsn)
		pgtest.OK(p.t, configErr)
		h.db, h.closePool, err = p.library.pool(pgtest.Context(p.t), config)
	default:
		h.db = sql.OpenDB(p.connector(h.name, hooks))
	}
	pgtest.OK(p.t, err)
	p.handles = append(p.handles, h)
	h.db.SetMaxOpenConns(1)
	lastval.run(pgtest.Context(p.t), &h.client) // the first call may fail with helios; see docs/driver/routing.md
	p.use(h, look)
}

// connector returns one of at most two connectors. It is new if it has not been chosen before.
func (p *life) connector(user string, h hooks) driver.Connector {
	i := min(p.IntN(2), len(p.connectors))
	if i == len(p.connectors) {
		p.note("connector %d with %+v", i, h)
		c, err := p.library.connector(p.dsn, h)
		pgtest.OK(p.t, err)
		p.connectors = append(p.connectors, c)
	}
	p.note("%s: connector %d", user, i)
	return p.connectors[i]
}

func (p *life) use(h *lifeHandle, steps ...step) {
	for _, s := range steps {
		p.note("%s: %s: %s", h.name, s.name, s.run(pgtest.Context(p.t), &h.client))
	}
}

func (p *life) close(h *lifeHandle) {
	p.note("%s: Close: %s", h.name, showError(h.db.Close()))
	h.closePool()
	p.handles = slices.DeleteFunc(p.handles, func(other *lifeHandle) bool { return other == h })
}

// rest lets the connection of a handle expire.
func (p *life) rest(h *lifeHandle) {
	if h.moved {
		return
	}
	p.note("%s: rest", h.name)
	h.db.SetMaxIdleConns(0)
	h.db.SetMaxIdleConns(1)
	<-time.After(pick(p.chooser, 0, 0, 0, tier.Size(10*time.Millisecond, 1500*time.Millisecond))) // the long rest exceeds sleep_after
	lastval.run(pgtest.Context(p.t), &h.client)
}

// move changes the database of later handles.
func (p *life) move() {
	database := pick(p.chooser, "east", "west")
	p.note("PGDATABASE=%s", database)
	p.t.Setenv("PGDATABASE", database)
	for _, h := range p.handles {
		h.moved = h.rereads
	}
}

// renew changes the password. The program gives up what has the old one.
func (p *life) renew() {
	p.closeAll(false)
	p.note("a new password")
	p.world.renewPassword(p.t)
}

func (p *life) closeAll(alsoRereading bool) {
	for _, h := range slices.Clone(p.handles) {
		if alsoRereading || !h.rereads {
			p.close(h)
		}
	}
	for _, c := range p.connectors {
		if closer, ok := c.(io.Closer); ok {
			pgtest.OK(p.t, closer.Close())
		}
	}
	p.connectors = nil
}
