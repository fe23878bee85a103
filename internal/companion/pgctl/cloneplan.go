package pgctl

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/heliosdb/helios/internal/companion/datadir"
	"github.com/heliosdb/helios/internal/companion/disk"
)

// A clonePlan says where the parts of a copy go.
type clonePlan struct {
	datadir.Replacement
	programs Binaries // of the source's version
	args     []string // options of pg_basebackup
	wal      string   // receives the WAL of the copy; "" if that is in the data directory
	spaces   int      // number of tablespaces
	// apart are the new directories of tablespaces and WAL whose usual directory contains files that
	// may be another server's. occupied are these usual directories.
	apart, occupied []string
	needs           []datadir.Need
}

// CheckClone returns the error that [Instance.Rejoin] would meet before it begins to copy the source,
// such as [ErrNoSpace]. The server may be running.
func (i *Instance) CheckClone(ctx context.Context, opt RejoinOptions) error {
	_, err := i.cloner.planClone(ctx, opt, false)
	return i.failed(err)
}

// planClone asks the source what a copy contains, and checks that it fits. If keepOld is true, the
// old files are to be kept.
func (cl *cloner) planClone(ctx context.Context, opt RejoinOptions, keepOld bool) (*clonePlan, error) {
	conn, err := connectSource(ctx, opt)
	if err != nil {
		return nil, err
	}
	defer conn.Close(ctx) //nolint:errcheck // all answers have arrived
	var version, segment int64
	err = conn.QueryRow(ctx, `SELECT current_setting('server_version_num')::int8, pg_size_bytes(current_setting('wal_segment_size'))`).Scan(&version, &segment)
	if err != nil {
		return nil, fmt.Errorf("source: %w", err)
	}
	p := &clonePlan{Replacement: datadir.Replacement{Swaps: []datadir.Swap{cl.data.DataSwap(keepOld)}, KeepOld: keepOld}}
	p.programs, err = cl.programs.of(int(version / 10000))
	if err != nil {
		return nil, fmt.Errorf("the primary cannot be copied: %w", err)
	}
	dir, log := p.Swaps[0].Dir, cl.data.WALPlace()
	size, err := filesSize(ctx, conn, "base")
	if err != nil {
		return nil, err
	}
	// A base backup begins in a new segment, and ends with a switch to the next one.
	p.needs = []datadir.Need{{Dir: dir, Bytes: size + otherFiles}, {Dir: cmp.Or(log, dir), Bytes: 2 * segment}}
	if log != "" {
		names, err := datadir.Entries(log)
		if err != nil {
			return nil, err
		}
		own := disk.Resolved(filepath.Join(dir, datadir.WALLink)) == log
		p.wal = p.add(cl.data.PlaceSwap(log, datadir.WALLink, keepOld), own || !slices.ContainsFunc(names, datadir.WALName.MatchString))
		p.args = append(p.args, "--waldir", p.wal)
	}
	if err := cl.planTablespaces(ctx, conn, p); err != nil {
		return nil, err
	}
	return p, errors.Join(p.ListOld(), datadir.CheckSpace(p.needs))
}

// otherFiles is the space for the files of a data directory that are not in base or pg_wal.
const otherFiles = 4 << 20

// add adds a directory for WAL or a tablespace, and returns the path to which it is copied. If free is
// false, the copy stays at that path.
func (p *clonePlan) add(s datadir.Swap, free bool) string {
	if free {
		p.Swaps = append(p.Swaps, s)
	} else {
		p.apart, p.occupied = append(p.apart, s.New), append(p.occupied, s.Dir)
	}
	return s.New
}

// planTablespaces puts each tablespace of the source where this server has it, or else where the source
// has it.
func (cl *cloner) planTablespaces(ctx context.Context, conn *pgx.Conn, p *clonePlan) error {
	rows, err := conn.Query(ctx, "SELECT 'pg_tblspc/' || oid, l FROM pg_tablespace, pg_tablespace_location(oid) l WHERE l LIKE '/%'")
	if err != nil {
		return fmt.Errorf("source: %w", err)
	}
	tablespaces, err := pgx.CollectRows(rows, pgx.RowToStructByPos[struct{ Link, Location string }])
	if err != nil {
		return fmt.Errorf("source: %w", err)
	}
	p.spaces = len(tablespaces)
	links, known := datadir.LinksOf(cl.data.Path()), cl.data.KnownLinks()
	for _, t := range tablespaces {
		dir := cmp.Or(links[t.Link], known[t.Link], disk.Resolved(t.Location))
		s := cl.data.PlaceSwap(dir, t.Link, p.KeepOld)
		// Servers of different versions may use one directory: each has its own subdirectory
		// (TABLESPACE_VERSION_DIRECTORY in relpath.h).
		names, err := datadir.Entries(dir)
		if err != nil {
			return err
		}
		own := links[t.Link] != "" && !cl.sharesWithSource(ctx, conn, s)
		free := true
		for _, name := range names {
			if own && datadir.IsVersionDir(name, cl.data.Major()) {
				s.Out = append(s.Out, name)
			} else if datadir.IsVersionDir(name, p.programs.Major()) {
				free = false
			}
		}
		p.args = append(p.args, "--tablespace-mapping", escapeMapping(t.Location)+"="+escapeMapping(p.add(s, free)))
		size, err := tablespaceSize(ctx, conn, t.Link, p.programs.Major())
		if err != nil {
			return err
		}
		p.needs = append(p.needs, datadir.Need{Dir: dir, Bytes: size})
	}
	return nil
}

// escapeMapping escapes a path for pg_basebackup --tablespace-mapping.
func escapeMapping(path string) string { return strings.ReplaceAll(path, "=", `\=`) }

// sharesWithSource reports whether the source may use the same directory for a tablespace. On one
// machine it does, after this server has replayed CREATE TABLESPACE (create_tablespace_directories in
// tablespace.c).
func (cl *cloner) sharesWithSource(ctx context.Context, conn *pgx.Conn, s datadir.Swap) bool {
	probe, err := os.MkdirTemp(s.Dir, datadir.InsidePrefix+"probe")
	if err != nil {
		return true
	}
	defer disk.RemoveEmptyDir(probe) //nolint:errcheck // an empty directory does no harm
	var seen bool
	err = conn.QueryRow(ctx, "SELECT (pg_stat_file($1, true)).size IS NOT NULL", s.Link+"/"+filepath.Base(probe)).Scan(&seen)
	return seen || err != nil
}

// filesSizeSQL adds up the files in the directories of all databases below $1. Like a base backup, it
// leaves out temporary files, and temporary and unlogged relations (protocol.sgml, BASE_BACKUP). It
// uses the functions that pg_rewind needs, because pg_tablespace_size needs further privileges.
const filesSizeSQL = `SELECT coalesce(sum(size), 0)::int8 FROM (
	SELECT sum((pg_stat_file($1 || '/' || d || '/' || f, true)).size) AS size
	FROM (SELECT d FROM pg_ls_dir($1, true, false) d WHERE d ~ '^\d+$' OFFSET 0) dirs, pg_ls_dir($1 || '/' || d, true, false) f
	WHERE f !~ '^t\d' GROUP BY d, substring(f FROM '^\d+') HAVING NOT bool_or(f ~ '^\d+_init$')) relations`

// filesSize returns the size of the databases in a directory of the source. It is 0 if the role may not
// list files.
func filesSize(ctx context.Context, conn *pgx.Conn, dir string) (size int64, err error) {
	return size, unlessDenied(conn.QueryRow(ctx, filesSizeSQL, dir).Scan(&size))
}

// tablespaceSize is filesSize for a tablespace.
func tablespaceSize(ctx context.Context, conn *pgx.Conn, link string, major int) (int64, error) {
	var catalog int
	if err := conn.QueryRow(ctx, "SELECT catalog_version_no FROM pg_control_system()").Scan(&catalog); err != nil {
		return 0, fmt.Errorf("source: %w", err)
	}
	return filesSize(ctx, conn, fmt.Sprintf("%s/PG_%d_%d", link, major, catalog))
}

// unlessDenied returns the error of a query to the source, unless that is a missing privilege.
func unlessDenied(err error) error {
	if refused, ok := errors.AsType[*pgconn.PgError](err); err == nil || (ok && refused.Code == "42501") {
		return nil
	}
	return fmt.Errorf("source: %w", err)
}
