package pgtest

import (
	"context"
	"errors"
	"fmt"
	"os"
	"sync"

	"github.com/heliosdb/helios/internal/companion/pgctl"
)

// ErrUnavailable means that there is no PostgreSQL to run clusters with.
var ErrUnavailable = errors.New("no PostgreSQL for tests: run \"make setup\", or name a directory of programs in HELIOS_PG_BIN")

// A Provider creates the servers of clusters.
type Provider interface {
	// Available returns an error if the provider cannot run servers here.
	Available(ctx context.Context) error
	// Fleet prepares a new cluster.
	Fleet(ctx context.Context) (Fleet, error)
}

// A Fleet is the servers of one cluster. Its methods are safe for concurrent use.
type Fleet interface {
	// Launch creates and starts a server. Without TLS in the spec, superusers log in without a
	// password.
	Launch(ctx context.Context, spec ServerSpec) (Server, error)
	// Close removes the servers and their files.
	Close() error
}

// ServerSpec describes the server to launch.
type ServerSpec struct {
	Name     string
	Settings map[string]string // for postgresql.conf
	Upstream Server            // the server to replicate from; nil for a primary
	Foreign  bool              // the system identifier differs from that of servers without Foreign
	TLS      *TLS              // nil for a server without TLS; Settings override the TLS settings
}

// A Server is one PostgreSQL server of a fleet. A provider returns an error for an operation that
// it cannot do.
type Server interface {
	Addr() string                                               // host:port for clients in this process
	Conninfo(applicationName string) string                     // connection string for other servers of the fleet, as a superuser
	Start(ctx context.Context) error                            // returns when the server accepts connections
	Stop(ctx context.Context, mode pgctl.StopMode) error        // returns when the server has stopped
	Kill() error                                                // like a crash of the machine
	Freeze() error                                              // stops all processes with SIGSTOP
	Thaw() error                                                // continues the processes
	Promote(ctx context.Context) error                          // returns when the server accepts writes
	Configure(ctx context.Context, set map[string]string) error // returns when the settings are in use; a stopped server uses them after its next start
	Rejoin(ctx context.Context, upstream Server) error          // makes the server, even a former primary, a running replica
	Log() (string, error)                                       // returns at least the end of the log
}

// providers are the registered providers.
var providers = struct {
	mu     sync.Mutex
	byName map[string]Provider // guarded by mu
}{byName: map[string]Provider{"local": localProvider{}}}

// Register registers a provider under a name that $HELIOS_TEST_POSTGRES may have. It must be called
// in an init function.
func Register(name string, p Provider) {
	providers.mu.Lock()
	defer providers.mu.Unlock()
	providers.byName[name] = p
}

// chosenProvider returns the provider that $HELIOS_TEST_POSTGRES selects. If the provider cannot run
// here, the error is [ErrUnavailable].
func chosenProvider(ctx context.Context) (Provider, error) {
	switch choice := os.Getenv("HELIOS_TEST_POSTGRES"); choice {
	case "", "auto":
		return firstAvailable(ctx, "local", "docker")
	case "local", "docker":
		return firstAvailable(ctx, choice)
	default:
		return nil, fmt.Errorf("pgtest: HELIOS_TEST_POSTGRES=%s: want local, docker or auto", choice)
	}
}

func firstAvailable(ctx context.Context, names ...string) (Provider, error) {
	var reasons []error
	for _, name := range names {
		providers.mu.Lock()
		p, known := providers.byName[name]
		providers.mu.Unlock()
		if !known {
			reasons = append(reasons, fmt.Errorf("%s: not linked into this program; use go test -tags=containers ./integration_test/driver", name))
			continue
		}
		err := p.Available(ctx)
		if err == nil {
			return p, nil
		}
		reasons = append(reasons, fmt.Errorf("%s: %w", name, err))
	}
	return nil, fmt.Errorf("pgtest: %w (%w)", ErrUnavailable, joinLine(reasons))
}

// joinLine joins errors into one line.
func joinLine(errs []error) error {
	err := errs[0]
	for _, next := range errs[1:] {
		err = fmt.Errorf("%w; %w", err, next)
	}
	return err
}
