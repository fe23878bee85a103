package membership

import (
	"context"
	"log/slog"
	"time"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/failover/consensus"
	"github.com/heliosdb/helios/server/internal/credentials"
	"github.com/heliosdb/helios/server/internal/peer"
	"github.com/heliosdb/helios/wal/relay"
)

// A Config describes the companion of a [Keeper].
type Config struct {
	Self        failover.Member
	Run         uint64            // identifies this start of the companion
	Join, Peers []string          // as in the companion's configuration
	Settings    failover.Settings // of a new cluster
	Election    time.Duration     // time without a leader after which companions call each other
	AllowHBA    bool              // as in the companion's configuration

	StateDir, DataDir string // "" if the node has no such directory

	TLS       bool // nodes log in by certificate, and need no password
	Insecure  bool // other machines may connect without TLS
	Passwords credentials.PassFile
	Password  string // of the superuser of a server that this node creates
}

// Parts are the parts of the companion that a [Keeper] uses.
type Parts struct {
	Host   Host
	Log    Log
	Raft   Raft // nil if Log has no Raft cluster of its own
	Node   Node
	Peers  *peer.Client
	Logger *slog.Logger
}

// A Host is the companion of a [Keeper].
type Host interface {
	// IsLeading reports whether this companion leads the log.
	IsLeading() bool
	// NotLeader returns the error that refers a caller to the leader.
	NotLeader() error
	// CheckCaller returns an error unless the call comes from the companion of m.
	CheckCaller(ctx context.Context, m failover.Member) error
	// CheckNewcomer returns an error if the release or the configuration of m does not let it be a member of this cluster.
	CheckNewcomer(ctx context.Context, m failover.Member) error
}

// A Log is the replicated log. Package server describes its methods.
type Log interface {
	State() *failover.State
	Watch() (*failover.State, <-chan struct{})
	Propose(ctx context.Context, c failover.Command) error
	Leader() (name, addr string)
	Transfer(ctx context.Context, to string) error
	Fresh() bool
	Bootstrap(ctx context.Context, m failover.Member) error
	AddVoter(ctx context.Context, name, addr string) error
	AddNonvoter(ctx context.Context, name, addr string) error
}

// Raft is what a [consensus.Node] knows without a leader: its cluster, and the addresses of its nodes.
type Raft interface {
	ClusterID() uint64
	Claimed() <-chan struct{}
	Servers() []consensus.Server
	Locate(name, addr string)
	SetAddress(ctx context.Context, name, addr string) error
}

// A Node manages the PostgreSQL server. Package server describes its methods.
type Node interface {
	HasData() bool
	CloneFrom(ctx context.Context, m failover.Member) error
	Found(ctx context.Context) (failover.Found, error)
	Unfound(ctx context.Context) error
	Discard(ctx context.Context) error
	Halt(ctx context.Context) error
	Move(ctx context.Context)
	Relay() *relay.Relay
}

// A Keeper keeps a companion a member of its cluster. Its methods are safe for concurrent use.
type Keeper struct {
	cfg    Config
	host   Host
	log    Log
	raft   Raft // may be nil
	node   Node
	peers  *peer.Client
	logger *slog.Logger

	founding *founding
	older    olderCheck
	silences silences
	admitted chan struct{} // closed when the node may follow the leader; see [Keeper.admit]
	changing chan struct{} // holds one element while a request changes the members or the settings
}

// New returns a Keeper, and starts nothing.
func New(cfg Config, p Parts) *Keeper {
	return &Keeper{
		cfg: cfg, host: p.Host, log: p.Log, raft: p.Raft, node: p.Node, peers: p.Peers, logger: p.Logger,
		founding: newFounding(cfg.StateDir), admitted: make(chan struct{}), changing: make(chan struct{}, 1),
	}
}

// NoteRefusedCall records that a companion has called without the right token. Its cluster may have
// this companion as a member, which therefore creates no cluster by itself.
func (k *Keeper) NoteRefusedCall() { k.founding.refused.Store(true) }
