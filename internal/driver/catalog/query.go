package catalog

import (
	"bytes"
	"context"
	_ "embed"
	"errors"
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/heliosdb/helios/internal/driver/fault"
	"github.com/heliosdb/helios/internal/driver/nodes"
	"github.com/heliosdb/helios/internal/driver/offload"
	"github.com/heliosdb/helios/pool"
	"github.com/heliosdb/helios/wal"
)

// ApplicationName is the application_name of the connection on which the catalog is read.
const ApplicationName = "helios catalog"

// Limits of one answer.
const (
	maxVariants   = 100      // objects with one name
	maxPartitions = 500      // partitions of a table that are looked up
	maxDefinition = 4 << 20  // bytes of the definitions of one object
	maxAnswer     = 64 << 20 // bytes in all
)

var errAnswerSize = fmt.Errorf("the definitions of functions and views have more than %d bytes", maxAnswer)

// A link is the connection on which the catalog is read. It is not one of the pool, because the checks must
// also be in time when statements wait for the pool.
type link struct {
	asked *offload.OwnQueries // counts the queries to the primary; nil for a link to replicas only

	node     *nodes.Node
	primary  bool
	conn     *pool.Conn // nil if there is none
	borrowed bool       // whether conn is one of the pool after all

	at   wal.Position // at or after all changes in the last answer; on a replica before them, and without timeline
	path string       // the schemas in the last answer of askState
}

// open makes sure that there is a connection to n.
func (l *link) open(ctx context.Context, n *nodes.Node, primary bool) (err error) {
	if !l.isOpen(n) {
		l.close()
	}
	l.node, l.primary = n, primary
	if l.conn != nil {
		return nil
	}
	l.conn, err = n.DialExtra(ctx, ApplicationName)
	if pool.NoRoom(err) {
		l.conn, err = n.Borrow(ctx)
		l.borrowed = err == nil
	}
	return err
}

// count records a query that has ended.
func (l *link) count(begun time.Time) {
	if l.primary {
		l.asked.Add(offload.CatalogCheck, begun)
	}
}

// isOpen reports whether there is a usable connection to n.
func (l *link) isOpen(n *nodes.Node) bool {
	if l.conn == nil || l.node != n {
		return false
	}
	return l.conn.Usable() && n.IsCurrent(l.conn)
}

// nodeName returns the name of the node of the last round; "" if there was none.
func (l *link) nodeName() string {
	if l.node == nil {
		return ""
	}
	return l.node.Name()
}

// release ends a round.
func (l *link) release() {
	if l.borrowed {
		l.node.GiveBack(l.conn, nil)
		l.conn, l.borrowed = nil, false
	}
}

func (l *link) close() {
	if l.conn != nil {
		l.conn.Close()
		l.conn = nil
	}
}

// query returns the object for each key. It is nil if there is none, or if it equals the one in known.
func (l *link) query(ctx context.Context, keys []key, known map[key]*object) ([]*object, error) {
	found := make([]*object, len(keys))
	err := l.ask(ctx, argument(keys, known, found), found)
	if refused, ok := errors.AsType[*pgconn.PgError](err); !ok || !strings.HasPrefix(refused.Code, "22") {
		return found, err
	}
	// A name is not valid in the encoding of the connection. It must not prevent the look-up of the others.
	for i, k := range keys {
		if known[k] == nil && strings.ContainsFunc(k.name.Schema+k.name.Text, func(r rune) bool { return r >= utf8.RuneSelf }) {
			found[i] = unaskable
		}
	}
	return found, l.ask(ctx, argument(keys, known, found), found)
}

// unaskable is the object for a name that cannot be sent to the server.
var unaskable = &object{opaque: " cannot be looked up"}

// argument returns the argument of the query. It leaves out the keys that are unaskable, and notes new ones in found.
func argument(keys []key, known map[key]*object, found []*object) string {
	var items []string
	for i, k := range keys {
		var stamp, anywhere string
		if o := known[k]; o == unaskable {
			continue
		} else if o != nil {
			stamp = o.stamp
		}
		if found[i] == unaskable || strings.ContainsAny(k.name.Schema+k.name.Text, "\x00\x01\x02") {
			found[i] = unaskable
			continue
		}
		if k.name.anywhere {
			anywhere = "*"
		}
		items = append(items, fmt.Sprintf("%d\x02%c%s\x02%s\x02%s\x02%d\x02%s", i, k.kind, anywhere, k.name.Schema, k.name.Text, k.oid, stamp))
	}
	return strings.Join(items, "\x01")
}

// ask executes the query in one round trip, and stores its rows in found.
func (l *link) ask(ctx context.Context, items string, found []*object) error {
	defer l.count(time.Now())
	if err := l.send(ctx, items); err != nil {
		return err
	}
	call := l.conn.Result()
	for size := 0; ; {
		event, err := l.conn.Next(ctx)
		switch {
		case err != nil:
			return err
		case event == pool.EventRow && len(l.conn.Row()) == columns:
			row := l.conn.Row()
			if size += len(row[5]) + len(row[6]) + len(row[8]); size > maxAnswer {
				return errAnswerSize
			}
			if i, err := strconv.Atoi(string(row[0])); err == nil && i >= 0 && i < len(found) {
				found[i] = newObject(row[1:])
			}
		case event != pool.EventEnd:
		case call.Err != nil:
			return call.Err
		case l.primary && call.CommitLSN == 0:
			return errors.New("the primary has returned no WAL position")
		default:
			l.at = wal.Position{Timeline: call.CommitTimeline, LSN: max(call.CommitLSN, call.Position)}
			return nil
		}
	}
}

func (l *link) send(ctx context.Context, items string) error {
	prepared, err := l.conn.PrepareAll(ctx, []string{settingsSQL, objectsSQL}, nil)
	if err != nil {
		return err
	}
	prepared[1].Reused = true // to plan it takes ten times as long as to execute it
	settings, err := l.conn.Encode(prepared[0], nil, nil)
	if err != nil {
		return err
	}
	objects, err := l.conn.Encode(prepared[1], []any{items}, nil)
	if err != nil {
		return err
	}
	call := l.node.NewCall(l.conn)
	call.Batch, call.CommitsNothing = []*pool.Bound{settings, objects}, true
	call.Check, call.CheckApart = !l.primary, !l.conn.Pooled() // a pooler may pass two transactions to two servers
	call.Committed, call.Relaxed = l.primary, true
	return l.conn.Send(ctx)
}

// askState asks the primary for its state, and sets l.at. This takes a small part of the time of objectsSQL. The state
// is "" if the server refuses the query.
func (l *link) askState(ctx context.Context) (state string, err error) {
	defer l.count(time.Now())
	l.at = wal.Position{}
	prepared, err := l.conn.Prepare(ctx, stateSQL, false)
	if fault.IsServerError(err) {
		return "", nil
	} else if err != nil {
		return "", err
	}
	bound, err := l.conn.Encode(prepared, nil, nil)
	if err != nil {
		return "", err
	}
	call := l.node.NewCall(l.conn)
	call.Batch, call.CommitsNothing, call.Committed, call.Relaxed = []*pool.Bound{bound}, true, true, true
	for err = l.conn.Send(ctx); err == nil; {
		var event pool.Event
		switch event, err = l.conn.Next(ctx); {
		case err != nil:
		case event == pool.EventRow:
			state = string(bytes.Join(l.conn.Row(), []byte(" ")))
			l.path = string(l.conn.Row()[0])
		case event != pool.EventEnd:
		case call.Err != nil:
			return "", nil // the query for objects does without the state
		default:
			l.at = wal.Position{Timeline: call.CommitTimeline, LSN: call.CommitLSN}
			return state, nil
		}
	}
	return "", err
}

// stateSQL returns the state of the primary. The end of any transaction with an ID changes the snapshot
// (ProcArrayEndTransaction in procarray.c), so with the same state no name can have another meaning. A pooler may pass
// the query to a standby, which returns no row.
const stateSQL = `SELECT pg_catalog.current_schemas(true)::pg_catalog.text, pg_catalog.pg_current_snapshot()::pg_catalog.text` +
	` WHERE NOT pg_catalog.pg_is_in_recovery()`

// settingsSQL prepares the transaction for objectsSQL. It saves the schemas in which the connection looks for
// names. With an empty search_path, all names and operators of the query are those of pg_catalog.
const settingsSQL = `SELECT pg_catalog.set_config('helios.path', pg_catalog.current_schemas(true)::pg_catalog.text, true),` +
	` pg_catalog.set_config('search_path', '', true), pg_catalog.set_config('statement_timeout', '5s', true),` +
	` pg_catalog.set_config('jit', 'off', true), pg_catalog.set_config('enable_seqscan', 'off', true),` +
	` pg_catalog.set_config('plan_cache_mode', 'force_generic_plan', true)`

// columns is the number of columns of objectsSQL.
const columns = 9

//go:embed objects.sql
var objectsTemplate string

var objectsSQL = strings.NewReplacer(
	"MAX_VARIANTS", strconv.Itoa(maxVariants), "MAX_PARTITIONS", strconv.Itoa(maxPartitions),
	"MAX_DEFINITION", strconv.Itoa(maxDefinition), "BUILT_IN_CASTS", builtInCasts, "ANY_TYPE", anyType,
	"MODULE_LINK", "concat(':module ', "+wordSQL("extname")+", '/', "+fileSQL("probin")+")", "PRELOADED_FILE", fileSQL(`btrim(library, ' "')`),
).Replace(regexp.MustCompile(`(?m)^\s*--.*\n`).ReplaceAllString(objectsTemplate, ""))

// wordSQL returns SQL that makes a name fit for a link, by replacing its odd characters.
func wordSQL(name string) string { return "regexp_replace(" + name + ", '[^-.0-9A-Z_a-z]', '?', 'g')" }

// fileSQL is like wordSQL, for the last part of a path.
func fileSQL(path string) string { return wordSQL("regexp_replace(" + path + `, E'^.*[/\\\\]', '')`) }
