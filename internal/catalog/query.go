package catalog

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"

	"github.com/heliosdb/helios/internal/nodes"
	"github.com/heliosdb/helios/pool"
	"github.com/heliosdb/helios/router"
	"github.com/heliosdb/helios/wal"
)

// errCatalogSize ends a read of the catalog that takes too much memory.
var errCatalogSize = fmt.Errorf("the definitions of functions and views have more than %d bytes", maxCatalogSize)

// inquire asks n until the inquiry is complete. It returns a WAL position at or after all changes that
// the answers contain.
func inquire(ctx context.Context, n *nodes.Node, inquiry *router.Inquiry) (wal.Position, error) {
	conn, err := n.Borrow(ctx)
	if err != nil {
		return wal.Position{}, err
	}
	defer n.GiveBack(conn, nil)
	guard := n.Watch(conn)
	defer guard.End()
	call := n.NewCall(conn)
	call.Begin = "BEGIN READ ONLY"
	if err := askCatalog(ctx, conn, catalogSettings, nil, nil); err != nil {
		return wal.Position{}, err
	}
	for names := inquiry.Next(); len(names) > 0; names = inquiry.Next() {
		n.NewCall(conn)
		if err := askCatalog(ctx, conn, catalogQuery, []any{joinNames(names)}, inquiry); err != nil {
			return wal.Position{}, err
		}
	}
	call = n.NewCall(conn)
	call.End, call.Committed, call.Relaxed = pool.HelperCommit, true, true
	if err = conn.Send(ctx); err == nil {
		err = conn.Drain(ctx)
	}
	if err == nil && call.CommitLSN == 0 {
		err = errors.New("the primary has returned no WAL position")
	}
	return wal.Position{Timeline: call.CommitTimeline, LSN: call.CommitLSN}, err
}

// askCatalog executes a query in the call that was begun on conn. It adds the rows to inquiry, unless
// that is nil.
func askCatalog(ctx context.Context, conn *pool.Conn, query string, args []any, inquiry *router.Inquiry) error {
	call := conn.Result()
	call.Main = pool.OneShot(query)
	if err := conn.Bind(call.Main, args, nil); err != nil {
		return err
	}
	if err := conn.Send(ctx); err != nil {
		return err
	}
	for size := 0; ; {
		event, err := conn.Next(ctx)
		switch {
		case err != nil:
			return err
		case event == pool.EventRow && inquiry != nil:
			o := objectOf(conn.Row())
			if size += len(o.Definition); size > maxCatalogSize {
				return errCatalogSize
			}
			inquiry.Add(o)
		case event != pool.EventEnd:
		case call.Err != nil:
			return call.Err
		default:
			return nil
		}
	}
}

// joinNames returns names in the form that catalogQuery expects.
func joinNames(names []router.Name) string {
	var b strings.Builder
	for i, name := range names {
		if i > 0 {
			b.WriteString(nameSeparator)
		}
		b.WriteByte(nameKinds[name.Kind])
		b.WriteString(strings.ToValidUTF8(strings.ReplaceAll(name.Text, "\x00", ""), ""))
	}
	return b.String()
}

// nameKinds has the letter of each router.NameKind in catalogQuery.
const nameKinds = "fro"

// nameSeparator separates the names in the argument of catalogQuery. It occurs in no usual name.
const nameSeparator = "\x01"

// objectOf reads a row of catalogQuery.
func objectOf(row [][]byte) router.Object {
	o := router.Object{Schema: string(row[1]), Volatile: string(row[3]) == "t", PerNode: string(row[4]) == "t", Definition: string(row[5])}
	o.Name = router.Name{Kind: router.NameKind(strings.IndexByte(nameKinds, row[0][0])), Text: string(row[2])}
	return o
}

// catalogSettings prepares the transaction for catalogQuery. With an empty search_path, all names and
// operators of the query are those of pg_catalog, and definitions contain complete names. Reading the
// definition of a view locks its tables like a SELECT (AcquireRewriteLocks in rewriteHandler.c).
const catalogSettings = `SELECT pg_catalog.set_config('search_path', '', true), pg_catalog.set_config('lock_timeout', '500ms', true),` +
	` pg_catalog.set_config('statement_timeout', '5s', true)`

// The limits of an inquiry as text.
var maxDefinition, maxVariants = strconv.Itoa(router.MaxDefinition), strconv.Itoa(router.MaxVariants)

// catalogQuery returns the objects that names mean in any schema, each with the code that it executes
// when a query uses it. Only indexes on names are used, so that
// the size of the catalog does not matter.
//
// The functions of pg_catalog that are not in the router's table count as volatile unless they are
// immutable: a STABLE one may be about the server itself. Functions in C (language 13) and built-in
// ones (12) have no definition.
var catalogQuery = `SELECT pg_catalog.left(kind, 1), nspname, object, volatile, per_node, pg_catalog.left(coalesce(definition, ''), ` + maxDefinition + `)
FROM (WITH asked AS (
 SELECT pg_catalog.left(item, 1) AS kind, pg_catalog.substr(item, 2)::pg_catalog.name AS name
 FROM pg_catalog.unnest(pg_catalog.string_to_array($1::pg_catalog.text, '` + nameSeparator + `')) AS item)
 SELECT kind, o.* FROM asked, LATERAL (
  SELECT pronamespace AS schema, proname AS object,
   provolatile = 'v' OR provolatile = 's' AND pronamespace = 'pg_catalog'::pg_catalog.regnamespace AS volatile, false AS per_node,
   CASE WHEN prokind = 'a' THEN (SELECT pg_catalog.concat_ws('() ', aggtransfn, aggfinalfn, aggcombinefn, aggmtransfn, aggminvtransfn, aggmfinalfn, '')
     FROM pg_catalog.pg_aggregate WHERE aggfnoid = p.oid)
    WHEN provolatile <> 'v' AND prolang NOT IN (12, 13)
     THEN pg_catalog.regexp_replace(pg_catalog.pg_get_functiondef(p.oid), '^[^(]*', '') END AS definition
  FROM pg_catalog.pg_proc p WHERE proname = asked.name AND prokind <> 'p' LIMIT ` + maxVariants + `) o WHERE kind = 'f'
 UNION ALL
 SELECT kind, o.* FROM asked, LATERAL (
  SELECT relnamespace, relname, false, relkind = 'S',
   pg_catalog.concat_ws(' ', CASE WHEN relkind = 'v' THEN pg_catalog.pg_get_viewdef(c.oid) END,
    (SELECT pg_catalog.string_agg(pg_catalog.pg_get_expr(polqual, polrelid), ' ') FROM pg_catalog.pg_policy
     WHERE polrelid = c.oid AND polcmd IN ('r', '*')))
  FROM pg_catalog.pg_class c WHERE relname = asked.name AND (relkind IN ('v', 'S') OR relrowsecurity) LIMIT ` + maxVariants + `) o WHERE kind = 'r'
 UNION ALL
 SELECT kind, o.* FROM asked, LATERAL (
  SELECT typnamespace, typname, false, false,
   pg_catalog.concat_ws(' ', CASE WHEN typbasetype <> 0 THEN '::' || typbasetype::pg_catalog.regtype::pg_catalog.text END,
    (SELECT pg_catalog.string_agg(pg_catalog.pg_get_constraintdef(oid), ' ') FROM pg_catalog.pg_constraint WHERE contypid = t.oid),
    (SELECT pg_catalog.string_agg(castfunc::pg_catalog.text || '()', ' ') FROM pg_catalog.pg_cast
     WHERE castfunc <> 0 AND t.oid IN (castsource, casttarget)))
  FROM pg_catalog.pg_type t WHERE typname = asked.name LIMIT ` + maxVariants + `) o WHERE kind = 'r'
 UNION ALL
 SELECT kind, o.* FROM asked, LATERAL (
  SELECT oprnamespace, oprname, false, false, oprcode::pg_catalog.text || '()'
  FROM pg_catalog.pg_operator WHERE oprname = asked.name LIMIT ` + maxVariants + `) o WHERE kind = 'o') objects
JOIN pg_catalog.pg_namespace n ON n.oid = schema
WHERE kind = 'f' OR nspname NOT IN ('pg_catalog', 'information_schema') AND (per_node OR definition <> '')`
