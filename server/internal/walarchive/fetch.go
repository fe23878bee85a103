package walarchive

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/heliosdb/helios/topology"
)

const (
	fetchPause   = 2 * time.Second  // time between two searches for files that no node had
	fetchTurn    = 2 * time.Second  // after this time a round begins no further file
	fetchTimeout = 10 * time.Second // time limit for a connection, and for each query
	fetchChunk   = 1 << 20
)

// fetch copies files that pg_wal lacks from the other nodes. It reports whether all of them have
// answered that they do not have the remaining files.
func (k *Keeper) fetch(ctx context.Context, r *round, files []file) (hopeless bool) {
	lacks := func(f file) bool { return !r.dir[f.name].Exists }
	if !slices.ContainsFunc(files, lacks) || time.Now().Before(k.nextFetch) {
		return false
	}
	hopeless = len(r.others) > 0
	by := time.Now().Add(fetchTurn)
	for _, n := range r.others {
		if !slices.ContainsFunc(files, lacks) {
			return false
		}
		// Only on such a node do the files surely contain the WAL of this chain.
		if n.Timeline != r.chain.newest().Timeline || (!n.Streaming && n.Name != r.bulletin.Primary) {
			hopeless = false
			continue
		}
		all, err := k.fetchFrom(ctx, r, n, files, &by)
		if err != nil {
			k.cfg.Log.DebugContext(ctx, "could not fetch WAL that is not archived", "from", n.Name, "error", err)
		} else if !all && time.Now().After(by) {
			return false // the next round continues
		}
		hopeless = hopeless && all
	}
	k.nextFetch = time.Now().Add(fetchPause)
	return hopeless
}

// fetchFrom copies the files that n has and pg_wal lacks. It reports whether it has looked for all.
func (k *Keeper) fetchFrom(ctx context.Context, r *round, n topology.Reported, files []file, by *time.Time) (all bool, err error) {
	limited, cancel := context.WithTimeout(ctx, fetchTimeout)
	defer cancel()
	conn, err := k.cfg.Connect(limited, n.Name)
	if err != nil {
		*by = time.Now().Add(fetchTurn)
		return false, err
	}
	defer conn.Close(ctx) //nolint:errcheck // it was only queried
	var there []string
	if err := conn.QueryRow(limited, "SELECT ARRAY(SELECT pg_ls_dir('pg_wal', false, false))").Scan(&there); err != nil {
		return false, err
	}
	slices.Sort(there)
	all = true
	for _, f := range files {
		if _, has := slices.BinarySearch(there, f.name); !has || r.dir[f.name].Exists {
			continue
		}
		if f.after.LSN > max(n.ReplayLSN, n.CurrentLSN) { // the file there is not finished
			all = false
			continue
		}
		if err := k.copyFile(ctx, conn, f); err != nil {
			return false, err
		}
		r.dir[f.name] = received
		k.cfg.Log.InfoContext(ctx, "fetched WAL that is not archived yet", "file", f.name, "from", n.Name)
		if time.Now().After(*by) {
			return false, nil
		}
	}
	return all, nil
}

// copyFile copies one file from the server of conn into pg_wal. It uses the function that pg_rewind
// uses, which the companions' role may call.
func (k *Keeper) copyFile(ctx context.Context, conn *pgx.Conn, f file) error {
	var offset int64
	return k.cfg.Server.WAL().Add(f.name, &chunks{next: func() (chunk []byte, err error) {
		ctx, cancel := context.WithTimeout(ctx, fetchTimeout)
		defer cancel()
		// A server that recycles the file renames it first. So the query at the end of the file also
		// shows that all chunks were valid.
		err = conn.QueryRow(ctx, "SELECT pg_read_binary_file($1, $2, $3, false)", "pg_wal/"+f.name, offset, int64(fetchChunk)).Scan(&chunk)
		offset += int64(len(chunk))
		if err == nil && len(chunk) == 0 && !f.isHistory() && offset != int64(f.after.LSN-f.at.LSN) {
			err = fmt.Errorf("%s has %d bytes: %w", f.name, offset, errSize)
		}
		return chunk, err
	}})
}

var errSize = errors.New("that is not the size of a segment")

// chunks is a reader of the results of a function. An empty chunk is the end.
type chunks struct {
	next func() ([]byte, error)
	rest []byte
}

// Read implements io.Reader.
func (c *chunks) Read(p []byte) (n int, err error) {
	if len(c.rest) == 0 {
		c.rest, err = c.next()
		if err != nil {
			return 0, err
		}
		if len(c.rest) == 0 {
			return 0, io.EOF
		}
	}
	n = copy(p, c.rest)
	c.rest = c.rest[n:]
	return n, nil
}
