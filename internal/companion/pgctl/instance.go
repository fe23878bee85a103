package pgctl

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"strconv"
	"strings"
	"sync"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/heliosdb/helios/internal/companion/datadir"
	"github.com/heliosdb/helios/internal/companion/disk"
	"github.com/heliosdb/helios/internal/companion/pgconf"
	"github.com/heliosdb/helios/internal/companion/pgctl/account"
	"github.com/heliosdb/helios/internal/companion/pgctl/postmaster"
	"github.com/heliosdb/helios/internal/companion/pgwal"
	"github.com/heliosdb/helios/internal/dsn"
)

// Superuser is the role that Init creates and that an Instance connects as, unless Config
// names another.
const Superuser = "postgres"

// Config configures one server.
type Config struct {
	Binaries  Binaries          // zero: the result of FindBinaries
	Name      string            // for error messages; "": the base name of Dir
	Dir       string            // data directory, an absolute path; its parent must exist and be accessible to the server's user
	Port      int               // for 127.0.0.1 and for the socket
	SocketDir string            // shorter than 90 bytes, created if missing; "": the parent of Dir
	Log       string            // file to which the server's output is appended; "": Dir + ".log"
	Settings  map[string]string // for postgresql.conf, as if passed to Configure
	Password  string            // of the superuser that Init creates, required from clients over TCP; "": no password needed
	Superuser string            // "": the constant Superuser

	// Detached is for a server that outlives this process; see [Instance.Adopt]. The
	// Instance changes only these settings of such a server: those in Settings, those
	// given to Configure, and Port and SocketDir if they are not zero. A running server
	// keeps its port and socket directory.
	Detached bool
	// State is a directory for files that must survive a rewind or a replacement of the data
	// directory. It is created when needed; "": Dir + ".pgctl".
	State string
	// Original is a file outside the data directory that notes the configuration of an adopted
	// server; see [pgconf.Files.KeepOriginal]. Its directory must exist. "": there is no such file.
	Original string
	// Spare is an existing directory for Log and State if their defaults are unsuitable: the parent of
	// Dir is not writable, or, for State, Dir is a mount point. "": there is none.
	Spare string
}

// stateSuffix is appended to the data directory for the default of Config.State.
const stateSuffix = ".pgctl"

// Instance is one PostgreSQL server on this machine, running or not. Its methods are safe
// for concurrent use. Start, Stop, Init, Clone and Rewind run one at a time.
type Instance struct {
	cfg      Config
	user     account.User
	programs *programs

	data   *datadir.Dir
	conf   *pgconf.Files
	pgWAL  *pgwal.Dir
	reader walReader
	ends   *endFinder
	tools  *toolRunner
	trials *Trials

	// These parts change the files of the stopped server while control is locked.
	cloner   *cloner
	rewinder *rewinder
	restorer *restorer
	upgrader *upgrader

	beforeStart func(context.Context) // see Instance.BeforeStart; nil for none

	control sync.RWMutex // locked to start or stop the server or replace its files; read-locked to copy them

	mu     sync.Mutex          // locked before the lock of conf
	server *postmaster.Process // guarded by mu; nil before the first start
}

// New returns an Instance. It does not access the server. For a detached server it fails if there are
// no programs for the version of the data.
func New(cfg Config) (*Instance, error) {
	if cfg.Binaries.Dir == "" {
		found, err := FindBinaries()
		if err != nil {
			return nil, err
		}
		cfg.Binaries = found
	}
	if !filepath.IsAbs(cfg.Dir) {
		return nil, fmt.Errorf("pgctl: data directory %q is not an absolute path", cfg.Dir)
	}
	owner := account.Server
	if cfg.Detached {
		owner = func() (account.User, error) { return account.OwnerOf(cfg.Dir) }
	}
	user, err := owner()
	if err != nil {
		return nil, err
	}
	cfg.Dir = filepath.Clean(cfg.Dir)
	cfg.Name = cmp.Or(cfg.Name, filepath.Base(cfg.Dir))
	cfg.Log = cmp.Or(cfg.Log, cfg.besideOrSpare(".log", disk.IsWritable(filepath.Dir(cfg.Dir))))
	cfg.State = cmp.Or(cfg.State, cfg.besideOrSpare(stateSuffix, datadir.HasRoomBeside(cfg.Dir)))
	cfg.Superuser = cmp.Or(cfg.Superuser, Superuser)
	if !cfg.Detached {
		cfg.SocketDir = cmp.Or(cfg.SocketDir, filepath.Dir(cfg.Dir))
	}
	i := assemble(cfg, user)
	if cfg.Detached {
		if err := i.checkPrograms(); err != nil {
			return nil, i.failed(err)
		}
	}
	return i, nil
}

// besideOrSpare returns the data directory with a suffix, or a path in Spare if beside is false. A path
// that is already in use stays.
func (c Config) besideOrSpare(suffix string, beside bool) string {
	usual, spare := c.Dir+suffix, filepath.Join(c.Spare, "postgres"+suffix)
	if c.Spare == "" || disk.Exists(usual) || (beside && !disk.Exists(spare)) {
		return usual
	}
	return spare
}

// baseSettings returns the settings that a server has without Config.Settings and
// Configure.
func (c Config) baseSettings() map[string]string {
	if !c.Detached {
		return map[string]string{
			"listen_addresses":        "127.0.0.1",
			"port":                    strconv.Itoa(c.Port),
			"unix_socket_directories": c.SocketDir,
			"logging_collector":       "off", // output goes to Config.Log
		}
	}
	settings := map[string]string{}
	if c.Port != 0 {
		settings["port"] = strconv.Itoa(c.Port)
	}
	if c.SocketDir != "" {
		settings["unix_socket_directories"] = c.SocketDir
	}
	return settings
}

// Dir returns the data directory.
func (i *Instance) Dir() string { return i.cfg.Dir }

// Log returns the file to which the server's output is appended.
func (i *Instance) Log() string { return i.cfg.Log }

// Addr returns host and port of the server's TCP socket.
func (i *Instance) Addr() string {
	_, port := i.endpoint()
	return "127.0.0.1:" + strconv.Itoa(port)
}

// endpoint returns the socket directory or host, and the port. For a detached server they
// come from postmaster.pid.
func (i *Instance) endpoint() (host string, port int) {
	if i.cfg.Detached {
		if lock, ok, err := postmaster.ReadLockFile(i.cfg.Dir); ok && err == nil && lock.Host() != "" {
			return lock.Host(), lock.Port
		}
	}
	return i.cfg.SocketDir, i.cfg.Port
}

// ConnString returns the keyword/value string for a superuser's connection over the Unix
// socket. For a detached server it is valid from the start or adoption to the end of the
// server.
func (i *Instance) ConnString() string {
	host, port := i.endpoint()
	return fmt.Sprintf("host=%s port=%d user=%s dbname=postgres sslmode=disable",
		dsn.QuoteValue(host), port, dsn.QuoteValue(i.cfg.Superuser))
}

// Connect opens a superuser's connection over the Unix socket. The caller closes it. Use
// [Instance.ConnectSafely] where other roles may have created objects.
func (i *Instance) Connect(ctx context.Context) (*pgx.Conn, error) { return i.connect(ctx, nil) }

// ConnectSafely is like Connect, with [SafeSession].
func (i *Instance) ConnectSafely(ctx context.Context) (*pgx.Conn, error) {
	return i.connect(ctx, SafeSession)
}

// ConnectSafelyTo is like ConnectSafely, for another database.
func (i *Instance) ConnectSafelyTo(ctx context.Context, database string) (*pgx.Conn, error) {
	return i.connect(ctx, func(cfg *pgconn.Config) {
		SafeSession(cfg)
		cfg.Database = database
	})
}

func (i *Instance) connect(ctx context.Context, change func(*pgconn.Config)) (*pgx.Conn, error) {
	cfg, err := pgx.ParseConfig(i.ConnString())
	if err != nil {
		return nil, i.failed(err)
	}
	ownSettingsOnly(&cfg.Config)
	if change != nil {
		change(&cfg.Config)
	}
	conn, err := pgx.ConnectConfig(ctx, cfg)
	if err != nil {
		return nil, i.failed(err)
	}
	return conn, nil
}

// Init creates the data directory of a new cluster, with the superuser of the Config.
// Connections over the Unix socket need no password. Connections over TCP need the password
// in the Config, if there is one. Init takes about a second. For a detached server, it also
// waits until the files are flushed to disk.
func (i *Instance) Init(ctx context.Context) error {
	i.control.Lock()
	defer i.control.Unlock()
	if err := i.AwaitTools(ctx); err != nil {
		return err
	}
	if err := i.user.Mkdir(i.cfg.Dir); err != nil {
		return i.failed(err)
	}
	return i.failed(i.initdb(ctx, i.cfg.Dir))
}

// initdb runs initdb in an empty directory, with further options.
func (i *Instance) initdb(ctx context.Context, dir string, more ...string) error {
	args := append([]string{
		"--pgdata", dir, "--username", i.cfg.Superuser,
		"--encoding", "UTF8", "--locale", "C", "--auth", "trust",
	}, more...)
	if !i.cfg.Detached {
		args = append(args, "--no-sync")
	}
	if i.cfg.Password != "" {
		file := dir + ".password"
		if i.cfg.Detached { // the parent of dir may be the data directory, which must stay empty
			file = filepath.Join(i.cfg.State, "password")
			if err := i.data.MakeState(); err != nil {
				return err
			}
		}
		if err := i.user.WriteFile(file, i.cfg.Password); err != nil {
			return err
		}
		defer disk.RemoveFile(file) //nolint:errcheck // a file that remains is readable for its owner only
		args = append(args, "--auth-host", "scram-sha-256", "--pwfile", file)
	}
	_, err := i.tools.tool(ctx, "initdb", args...)
	return err
}

// Remove deletes the data directory and the log of a stopped server, and the shared
// memory that a killed server has left in the kernel.
func (i *Instance) Remove() error {
	i.control.Lock()
	defer i.control.Unlock()
	if i.Running() {
		return i.failed(errRunning)
	}
	err := postmaster.FreeSharedMemory(i.cfg.Dir)
	if logErr := disk.RemoveFile(i.cfg.Log); !errors.Is(logErr, fs.ErrNotExist) {
		err = errors.Join(err, logErr)
	}
	return i.failed(errors.Join(err, i.data.Delete()))
}

var errRunning = errors.New("is running")

// failed adds the name of the server to err. It returns nil for nil.
func (i *Instance) failed(err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("pgctl: %s: %w", i.cfg.Name, err)
}

// ConnectsByTCP reports whether [Instance.Connect] uses TCP, because the server has no Unix socket.
func (i *Instance) ConnectsByTCP() bool {
	host, _ := i.endpoint()
	return host != "" && !strings.HasPrefix(host, "/") && !strings.HasPrefix(host, "@")
}
