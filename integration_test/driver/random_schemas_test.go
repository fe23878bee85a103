package driver_test

import (
	"context"
	"database/sql"
	"errors"
	"flag"
	"fmt"
	"hash/fnv"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/heliosdb/helios/heliospgx"
	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
	"github.com/heliosdb/helios/internal/wait"
)

var schemaSeed = flag.Uint64("schema-seed", 0, "first seed of TestRandomSchemasHaveNoStaleRead")

// A read without a session sees all writes of its process, also those that reach its tables through
// triggers, rules, cascades or views. The replica's replay is paused during each write and the reads
// after it. Each result is compared with that of pgx on the primary. Reads that the write cannot
// affect must run on the paused replica.
//
// Each part of random_schemas_parts_test.go gets a scene of its own, and further scenes mix all
// parts. The short form has only one part of each kind. scripts/test-rules checks that the long form
// notices the removal of each rule of the driver.
func TestRandomSchemasHaveNoStaleRead(t *testing.T) {
	tier.CI(t)
	// The driver learns the catalog in the background, so a scene mostly waits. Several programs play
	// at the same time, each in its own database.
	seeds, focused, mixed, programs := uint64(4), focuses(), 25, 16
	if testing.Short() {
		focused = slices.CompactFunc(focused, func(a, b focus) bool { return a.kind == b.kind })
		seeds, mixed, programs = 1, 8, 3
	}
	replica := newPausedReplica(t)
	idle := make(chan *player, programs)
	for i := range programs {
		idle <- &player{pausedReplica: replica, database: fmt.Sprint("program", i)}
	}
	var scenes sync.WaitGroup
	defer scenes.Wait()
	for seed := *schemaSeed; seed < *schemaSeed+seeds; seed++ {
		for i, f := range slices.Concat(focused, make([]focus, mixed)) {
			name := fmt.Sprintf("seed=%d/%s/%s", seed, f.kind, f.name)
			if f == (focus{}) {
				name = fmt.Sprintf("seed=%d/mixed/%d", seed, i-len(focused))
			}
			p := <-idle
			scenes.Go(func() {
				defer func() { idle <- p }()
				t.Run(name, func(scene *testing.T) {
					if p.pool == nil {
						p.connect(outliving{scene, t})
					}
					hash := fnv.New32()
					hash.Write([]byte(name))
					a := &author{random: rand.New(rand.NewPCG(seed, uint64(hash.Sum32()))), focus: f, prefix: fmt.Sprintf("s%dx%d_", seed, i)}
					p.play(scene, a)
				})
			})
		}
	}
}

// outliving is a subtest whose cleanups run at the end of its parent.
type outliving struct {
	testing.TB
	parent *testing.T
}

func (o outliving) Cleanup(f func()) { o.parent.Cleanup(f) }

// A pausedReplica is a cluster whose replica replays only on request.
type pausedReplica struct {
	cluster *pgtest.Cluster

	mu               sync.Mutex // held while a program relies on the pause
	primary, replica *pgx.Conn
}

func newPausedReplica(t *testing.T) *pausedReplica {
	t.Helper()
	settings := map[string]string{"autovacuum": "off", "max_connections": "300", "shared_buffers": "128MB"}
	c := pgtest.New(t, pgtest.Options{Replicas: 1, Settings: settings})
	ctx := pgtest.Context(t)
	pgtest.OK(t, c.CreateUser(ctx, "app", "IN ROLE pg_monitor"))
	pgtest.OK(t, c.Primary().Exec(ctx, "CREATE ROLE deputy SUPERUSER ROLE app"))
	return &pausedReplica{cluster: c, primary: c.Primary().Conn(t), replica: c.Replicas()[0].Conn(t)}
}

// catchUpLocked lets the replica replay all commits, and pauses it again. The replica checks for a
// pause before it applies a record (PerformWalRecovery in xlogrecovery.c), so it applies no later one.
func (r *pausedReplica) catchUpLocked(ctx context.Context) error {
	var lsn string
	if err := r.primary.QueryRow(ctx, "SELECT pg_current_wal_flush_lsn()::text").Scan(&lsn); err != nil {
		return err
	}
	resume := "SELECT pg_wal_replay_resume()"
	if harness.Major < 14 {
		resume += ", pg_reload_conf()" // the signal ends the sleep of one second in recoveryPausesHere
	}
	if _, err := r.replica.Exec(ctx, resume); err != nil {
		return err
	}
	err := wait.Until(ctx, time.Millisecond, func() (done bool, err error) {
		err = r.replica.QueryRow(ctx, "SELECT pg_last_wal_replay_lsn() >= $1::text::pg_lsn", lsn).Scan(&done)
		return done, err
	})
	if err != nil {
		return err
	}
	_, err = r.replica.Exec(ctx, "SELECT pg_wal_replay_pause()")
	return err
}

// programSchema has the objects that all scenes share. No scene writes to bystander or constants.
const programSchema = `
GRANT ALL ON SCHEMA public TO app;
SET ROLE app;
CREATE SCHEMA app; CREATE SCHEMA front; CREATE SCHEMA aside; CREATE SCHEMA deputy; CREATE SCHEMA "Odd ""Schema"".x";
CREATE TABLE public.bystander AS SELECT 1 AS n;
CREATE TABLE public.noise AS SELECT 1 AS n;
CREATE TABLE public.jobs AS SELECT 1 AS n;
CREATE FUNCTION public.take_job() RETURNS int LANGUAGE sql AS 'UPDATE jobs SET n = n + 1 RETURNING n';
CREATE TABLE public.claims (n int PRIMARY KEY);
CREATE FUNCTION public.next_claim() RETURNS int STABLE LANGUAGE sql AS 'SELECT coalesce(max(n), 0) + 1 FROM claims';
CREATE TABLE public.numbered (n int DEFAULT next_claim());
CREATE TABLE public.constants AS SELECT g AS id, g AS n FROM generate_series(1, 3) g;
CREATE TABLE public.migrations (ddl text);
CREATE FUNCTION public.migrate(ddl text) RETURNS void LANGUAGE plpgsql AS 'BEGIN EXECUTE ddl; END';
CREATE FUNCTION public.migrate() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN EXECUTE NEW.ddl; RETURN NULL; END';
CREATE TRIGGER t AFTER INSERT ON public.migrations FOR EACH ROW EXECUTE FUNCTION public.migrate();`

const (
	makeNoise     = "UPDATE noise SET n = n + 1"
	readBystander = "SELECT n FROM bystander"
	firstPath     = `"$user", front, public`
	secondPath    = "aside, " + firstPath
)

// A player is a program that uses helios, with its own database. It plays one scene at a time.
type player struct {
	*pausedReplica
	database   string
	db, second *sql.DB // with firstPath and secondPath
	pool       *heliospgx.Pool
	theirs     *sql.DB   // pgx on the primary
	stranger   *pgx.Conn // another program; a superuser in the role of this one
}

// connect creates the player's database, and opens it.
func (p *player) connect(t testing.TB) {
	t.Helper()
	ctx := pgtest.Context(t)
	p.mu.Lock()
	defer p.mu.Unlock()
	harness.PgxExec(t, ctx, p.primary, "CREATE DATABASE "+p.database+" OWNER app ENCODING 'UTF8' TEMPLATE template0")
	params := []string{"dbname=" + p.database, "search_path=" + firstPath}
	// Without prepared statements, each statement resolves its names anew.
	direct := p.cluster.Primary().DSN(append(params, "default_query_exec_mode=exec")...)
	var err error
	p.stranger, err = pgx.Connect(ctx, direct)
	pgtest.OK(t, err)
	t.Cleanup(func() { p.stranger.Close(context.WithoutCancel(ctx)) })
	harness.PgxExec(t, ctx, p.stranger, programSchema)
	p.theirs, err = sql.Open("pgx", direct+"&role=app")
	pgtest.OK(t, err)
	t.Cleanup(func() { p.theirs.Close() })

	pgtest.OK(t, p.catchUpLocked(ctx))
	p.db = openAs(t, p.cluster, "app", params...)
	p.second = openAs(t, p.cluster, "app", append(params, "search_path="+secondPath)...)
	p.pool, err = heliospgx.FromDB(p.db)
	pgtest.OK(t, err)
}

// play draws a scene and plays it: first with the links not yet tied, so that the driver learns a
// schema that is about to change, and then with the links tied.
func (p *player) play(t *testing.T, a *author) {
	t.Helper()
	ctx := pgtest.Context(t)
	s := p.create(t, ctx, a)
	defer func() {
		if t.Failed() {
			t.Log(s)
		}
	}()
	tr := trial{player: p, scene: s, hurried: a.random.IntN(2) == 0}
	if len(s.tie) > 0 {
		tr.rehearse(t, ctx, false)
		tr.tieNext = true
	}
	tr.rehearse(t, ctx, !s.wideWrite)
}

// create draws scenes until the server accepts one whose write changes the result of its first read.
// It leaves the scene's links untied.
func (p *player) create(t *testing.T, ctx context.Context, a *author) *scene {
	t.Helper()
	var s *scene
	var err error
	for range 200 {
		for s = a.draw(); s == nil; s = a.draw() {
		}
		err = pgx.BeginFunc(ctx, p.stranger, func(tx pgx.Tx) error { return p.try(ctx, tx, s) })
		if _, refused := errors.AsType[*pgconn.PgError](err); !refused && !errors.Is(err, errNoEffect) {
			pgtest.OK(t, err)
			return s
		}
	}
	t.Fatalf("no scene with this part works; the last one: %v\n%s", err, s)
	return nil
}

var errNoEffect = errors.New("the write does not change the result of the read")

// refuseCollision fails if the driver keeps one position for a new relation and a shared one. See
// slots in internal/driver/session/tables.go.
const refuseCollision = `SELECT 1 / (count(*) = 0)::int FROM pg_class shared, pg_class new
	WHERE shared.oid IN ('bystander'::regclass, 'noise'::regclass, 'constants'::regclass) AND new.oid > shared.oid
	AND new.xmin = pg_current_xact_id()::xid AND (new.oid::int8 - shared.oid::int8) % 4093 = 0`

// try creates the base of a scene in tx, and tries the rest in subtransactions that it rolls back.
func (p *player) try(ctx context.Context, tx pgx.Tx, s *scene) error {
	if _, err := tx.Exec(ctx, strings.Join(s.base, ";")+";"+refuseCollision+"; SAVEPOINT base"); err != nil {
		return err
	}
	path := firstPath
	if s.way.other {
		path = secondPath
	}
	const restore = "; RESET search_path; SET ROLE app"
	write := fmt.Sprintf("SET search_path = %s; %s\n; SET CONSTRAINTS ALL IMMEDIATE", path, strings.Join(s.writes, "\n;")) + restore
	read := s.first + ";" + strings.Join(s.reads, ";") + restore
	var results []*pgconn.Result
	for _, tie := range []string{"", strings.Join(s.tie, ";")} {
		if _, err := tx.Exec(ctx, refill(s)+";"+tie+";"+refill(s)); err != nil {
			return err
		}
		before, err := tx.Conn().PgConn().Exec(ctx, read).ReadAll()
		if err != nil {
			return err
		}
		if _, err := tx.Exec(ctx, write); err != nil {
			return err
		}
		after, err := tx.Conn().PgConn().Exec(ctx, read+"; ROLLBACK TO base").ReadAll()
		if err != nil {
			return err
		}
		results = []*pgconn.Result{before[len(before)-2-len(s.reads)], after[len(before)-2-len(s.reads)]}
	}
	if slices.Equal(sortedRows(results[0].Rows), sortedRows(results[1].Rows)) {
		return errNoEffect
	}
	return nil
}

// tablesOf returns a query for the names of the scene's tables. The highest table comes first.
func tablesOf(s *scene) string {
	return fmt.Sprintf(`SELECT name FROM unnest(ARRAY[$n$%s$n$]) WITH ORDINALITY u (name, i)
		JOIN pg_class c ON c.oid = to_regclass(name) WHERE relkind = 'r' ORDER BY i DESC`, strings.Join(s.relations, "$n$, $n$"))
}

// refill returns a statement that gives each table of the scene its three rows. It fires no trigger.
// Constraints may still write to lower tables, so these are filled later.
func refill(s *scene) string {
	return `SET ROLE NONE; SET session_replication_role = replica; DO $do$ DECLARE t text; BEGIN FOR t IN ` + tablesOf(s) + ` LOOP
		EXECUTE format('DELETE FROM ONLY %s; INSERT INTO %1$s (id, n) VALUES (1, 1), (2, 2), (3, 3)', t);
	END LOOP; END $do$; RESET session_replication_role; SET ROLE app`
}

// A trial executes the write and the reads of a scene, as often as necessary.
type trial struct {
	*player
	*scene
	hurried bool      // whether a write comes just before the scene's, whose position the driver then does not ask for
	tieNext bool      // whether the next attempt begins with the DDL that ties the links
	tiedAt  time.Time // when that DDL had ended
}

// rehearse executes the scene's write at once, and again when the driver sends reads of the scene to
// the paused replica. If narrow is true, it repeats the write until a read of another table reaches
// the paused replica after it.
func (tr *trial) rehearse(t *testing.T, ctx context.Context, narrow bool) {
	t.Helper()
	tr.attempt(t, ctx, true)
	var missing string
	defer func() {
		if missing != "" {
			t.Errorf("the paused replica does not get %s", missing)
		}
	}()
	pgtest.OK(t, wait.Until(ctx, 100*time.Millisecond, func() (bool, error) {
		var unaffected bool
		if missing, unaffected = tr.attempt(t, ctx, false); missing == "" && narrow && !unaffected {
			missing = readBystander + " after the write"
		}
		return missing == "", nil
	}))
}

// attempt pauses the replica, writes an unrelated table, and checks that reads still reach the replica.
// If one does not, it is returned as missing, and the attempt ends unless always is true.
//
// It then executes the scene's write and compares the reads. The result unaffected reports whether
// a read of an unrelated table has reached the replica after the write.
func (tr *trial) attempt(t *testing.T, ctx context.Context, always bool) (missing string, unaffected bool) {
	t.Helper()
	harness.PgxExec(t, ctx, tr.stranger, refill(tr.scene))
	if tr.timing.writeWaits {
		tr.tieLinks(t, ctx)
		tr.awaitDDL(t)
	}
	tr.mu.Lock()
	defer tr.mu.Unlock()
	tr.tieLinks(t, ctx) // with the lock held, so that no time passes before the write
	pgtest.OK(t, tr.catchUpLocked(ctx))
	if missing = tr.missingRead(t, ctx); missing != "" && !always {
		return missing, false
	}

	if tr.hurried {
		harness.Exec(t, ctx, tr.db, makeNoise)
	}
	pgtest.OK(t, tr.way.run(ctx, tr.player, tr.writes))
	if tr.timing.readsWait {
		tr.awaitDDL(t)
	}
	if !tr.wideRead { // otherwise the driver may take the read for a write
		tr.compareRead(t, ctx, tr.first, tr.reads[0])
	}
	unaffected = tr.reachesReplica(t, ctx, readBystander)
	for _, read := range tr.reads {
		tr.compareRead(t, ctx, tr.first, read)
	}
	for _, table := range ask(ctx, tr.theirs, tablesOf(tr.scene)).rows {
		tr.compareRead(t, ctx, "", fmt.Sprint("SELECT id, n FROM ", table[0]))
	}
	return missing, unaffected
}

// tieLinks executes the DDL that ties the links, if it is due.
func (tr *trial) tieLinks(t *testing.T, ctx context.Context) {
	t.Helper()
	if tr.tieNext {
		pgtest.OK(t, tr.timing.run(ctx, tr.player, strings.Join(tr.tie, ";")))
		tr.tieNext, tr.tiedAt = false, time.Now()
	}
}

// awaitDDL returns when the DDL of another program must count.
func (tr *trial) awaitDDL(t *testing.T) {
	t.Helper()
	harness.Await(t, "a second to pass", func() bool { return time.Since(tr.tiedAt) > time.Second })
}

// missingRead writes an unrelated table, and returns a read that does not reach the replica after
// that; "" if there is none.
func (tr *trial) missingRead(t *testing.T, ctx context.Context) string {
	t.Helper()
	harness.Exec(t, ctx, tr.db, makeNoise)
	required := []string{readBystander, tr.table}
	if !tr.wideRead {
		required = append(required, tr.reads...)
	}
	for _, read := range required {
		if read != "" && !tr.reachesReplica(t, ctx, read) {
			return read
		}
	}
	return ""
}

// reachesReplica reports whether the replica answers a read. It tries twice, because the first
// read may have to ask the primary for the position of a write.
func (p *player) reachesReplica(t *testing.T, ctx context.Context, read string) bool {
	t.Helper()
	count := func() uint64 { return statusOf(harness.ClusterOf(t, p.db), p.cluster.Replicas()[0]).Reads }
	for range 2 {
		before := count()
		if got := ask(ctx, p.db, read); got.problem != "" {
			t.Fatalf("%s: %s", read, got.problem)
		}
		if count() > before {
			return true
		}
	}
	return false
}

// compareRead executes a read with both drivers. If first is not empty, it begins a read-only
// transaction for the read.
func (p *player) compareRead(t *testing.T, ctx context.Context, first, read string) {
	t.Helper()
	var answers [2]answer
	for i, db := range []*sql.DB{p.db, p.theirs} {
		if first == "" {
			answers[i] = ask(ctx, db, read)
			continue
		}
		tx := beginTx(t, ctx, db, &sql.TxOptions{ReadOnly: true})
		harness.Exec(t, ctx, tx, first)
		answers[i] = ask(ctx, tx, read)
		pgtest.OK(t, tx.Rollback())
	}
	got, want := answers[0], answers[1]
	if got.problem != want.problem {
		t.Fatalf("%s: error %q, pgx has %q", read, got.problem, want.problem)
	}
	if !slices.Equal(sortedRows(got.rows), sortedRows(want.rows)) {
		t.Fatalf("stale read: %s: %v, pgx has %v", read, got.rows, want.rows)
	}
}

// sortedRows returns the rows as texts in ascending order.
func sortedRows[T any](rows []T) (texts []string) {
	for _, row := range rows {
		texts = append(texts, fmt.Sprint(row))
	}
	slices.Sort(texts)
	return texts
}

// execute executes statements, in one transaction if inTx is true.
func execute(ctx context.Context, db *sql.DB, inTx bool, texts ...string) error {
	if !inTx {
		return executeEach(ctx, db, texts)
	}
	tx, err := db.BeginTx(ctx, nil)
	if err != nil {
		return err
	}
	if err := executeEach(ctx, tx, texts); err != nil {
		return errors.Join(err, tx.Rollback())
	}
	return tx.Commit()
}

func executeEach(ctx context.Context, on harness.Executor, texts []string) error {
	for _, text := range texts {
		if _, err := on.ExecContext(ctx, text); err != nil {
			return fmt.Errorf("%s: %w", text, err)
		}
	}
	return nil
}
