package helios

import (
	"context"
	"time"

	"github.com/heliosdb/helios/internal/driver/engine"
	"github.com/heliosdb/helios/internal/driver/session"
	"github.com/heliosdb/helios/router"
)

// Primary sends the statements of the context to the primary, including reads.
func Primary(ctx context.Context) context.Context {
	return engine.With(ctx, engine.OnPrimary)
}

// Replica sends the statements of the context to a replica. If the replica refuses a
// statement because it writes, the driver sends it to the primary.
func Replica(ctx context.Context) context.Context {
	return engine.With(ctx, func(o *engine.Options) { o.Hint, o.Node = router.HintReplica, "" })
}

// Node sends the statements of the context only to one node. The name is the host, or
// host:port, as in the DSN.
func Node(ctx context.Context, name string) context.Context {
	return engine.With(ctx, func(o *engine.Options) { o.Hint, o.Node = router.HintNone, name })
}

// WithConsistency sets the consistency level for the reads of the context. It replaces the
// level of the DSN.
func WithConsistency(ctx context.Context, level Consistency) context.Context {
	return engine.With(ctx, func(o *engine.Options) { o.Level = &level.level })
}

// MaxStaleness lets the reads of the context miss commits of the last d, but no older
// ones. It sets the consistency level [Bounded].
func MaxStaleness(ctx context.Context, d time.Duration) context.Context {
	return WithConsistency(ctx, Bounded(d))
}

// WithCatchUp lets the reads of the context wait up to d for a replica that has not yet replayed what
// the read must see. After that, the primary executes the read. d replaces catch_up of the DSN. If d
// is 0, reads do not wait. If d is more than 0, reads with the level [Strong] try a replica too.
// A read that may use the primary waits for at most half of the time until the deadline of its context.
func WithCatchUp(ctx context.Context, d time.Duration) context.Context {
	return engine.With(ctx, func(o *engine.Options) { o.CatchUp = &d })
}

// WithSession makes the statements of the context part of s. Reads see all earlier writes
// of the session, and everything that its earlier reads have seen.
func WithSession(ctx context.Context, s *Session) context.Context {
	return engine.With(ctx, func(o *engine.Options) { o.Session, o.ID = (*session.State)(s), "" })
}

// SessionOf returns the session that [WithSession] put into the context.
func SessionOf(ctx context.Context) (*Session, bool) {
	o := engine.OptionsOf(ctx)
	if o == nil || o.Session == nil {
		return nil, false
	}
	return (*Session)(o.Session), true
}

// WithSessionID makes the statements of the context part of a session that the *sql.DB
// keeps under id, such as "user-42". The *sql.DB forgets the session when it was not used
// for session_timeout.
func WithSessionID(ctx context.Context, id string) context.Context {
	return engine.With(ctx, func(o *engine.Options) { o.Session, o.ID = nil, id })
}

// Option is an argument of Exec and Query that says where to send the statement. The
// driver removes it from the arguments before it sends them.
type Option struct{ argument }

// argument gives the embedded field of Option a name that is not exported.
type argument = engine.Argument

var (
	// OnPrimary sends this statement to the primary.
	OnPrimary = Option{engine.NewArgument(engine.OnPrimary)}
	// OnReplica sends this statement to a replica.
	OnReplica = Option{engine.NewArgument(func(o *engine.Options) { o.Hint, o.Node = router.HintReplica, "" })}
)

// OnNode sends this statement only to one node, named as in the DSN.
func OnNode(name string) Option {
	return Option{engine.NewArgument(func(o *engine.Options) { o.Hint, o.Node = router.HintNone, name })}
}

// AtLevel sets the consistency level for this statement. It replaces the level of the DSN.
func AtLevel(level Consistency) Option {
	return Option{engine.NewArgument(func(o *engine.Options) { o.Level = &level.level })}
}
