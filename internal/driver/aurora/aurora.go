package aurora

import (
	"context"
	"errors"
	"fmt"
	"net"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/heliosdb/helios/internal/driver/front"
)

// A Cluster knows the addresses of the instances of one cluster.
type Cluster struct{ domain, port string }

var (
	// The domain of a custom endpoint begins with cluster-custom-. It does not match, because the operator has chosen its instances.
	endpoint   = regexp.MustCompile(`^[a-z0-9-]+\.cluster-(?:ro-)?([a-z0-9]+\.[a-z0-9-]+\.rds\.amazonaws\.com\.?)$`)
	identifier = regexp.MustCompile(`^[a-z][a-z0-9-]{0,62}$`)
)

// ClusterAt returns the cluster of a writer or reader endpoint. A Multi-AZ cluster of RDS has such names too.
func ClusterAt(host string, port uint16) (c Cluster, ok bool) {
	m := endpoint.FindStringSubmatch(strings.ToLower(host))
	if m == nil {
		return c, false
	}
	return Cluster{m[1], strconv.Itoa(int(port))}, true
}

// statusSQL returns each instance with its lag in ms and the age of its row in s. The writer has no lag, and
// the instance that answers may have no age.
var statusSQL = front.ReadCommitted + `SELECT server_id, replica_lag_in_msec, extract(epoch FROM pg_catalog.now() - last_update_timestamp)` +
	` FROM pg_catalog.aurora_replica_status() LIMIT ` + strconv.Itoa(front.MaxMembers)

// Limits for the age of a row, in seconds. In the user guide's example it is 1.8.
const (
	lagAge    = 10
	memberAge = 300 // deleted instances keep their rows for a time; this is the limit of github.com/aws/aws-advanced-go-wrapper
)

// List asks a server of the cluster. It returns errors.ErrUnsupported if the server is not Aurora.
func (c Cluster) List(ctx context.Context, conn *pgconn.PgConn) (front.Listing, error) {
	results, err := conn.Exec(ctx, statusSQL).ReadAll()
	switch refused, _ := errors.AsType[*pgconn.PgError](err); {
	case refused != nil && refused.Code == "42883": // undefined_function
		return front.Listing{}, errors.ErrUnsupported
	case err != nil:
		return front.Listing{}, fmt.Errorf("aurora_replica_status(): %w", err)
	case len(results) != 2:
		return front.Listing{}, errNoInstance
	}
	return c.parse(results[1].Rows)
}

var errNoInstance = errors.New("aurora_replica_status() names no instance: name their endpoints in the connection string")

// parse leaves out rows that are old or have no valid identifier.
func (c Cluster) parse(rows [][][]byte) (listing front.Listing, err error) {
	for _, row := range rows[:min(len(rows), front.MaxMembers)] {
		if len(row) != 3 || !identifier.Match(row[0]) {
			continue
		}
		age, _ := strconv.ParseFloat(string(row[2]), 64)
		if age > memberAge {
			continue
		}
		m := front.Member{Addr: net.JoinHostPort(string(row[0])+"."+c.domain, c.port), Lag: -1}
		if ms, err := strconv.ParseFloat(string(row[1]), 64); err == nil && ms >= 0 && ms < 1e12 && age <= lagAge {
			m.Lag = time.Duration(ms * float64(time.Millisecond))
		}
		listing.Members = append(listing.Members, m)
	}
	if len(listing.Members) == 0 {
		return listing, errNoInstance
	}
	return listing, nil
}
