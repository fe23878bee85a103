package helios

import (
	"context"
	"time"

	"github.com/heliosdb/helios/router"
)

// A wish holds the routing options that a context or an option argument sets for a
// statement. A context has at most one wish. Later options replace earlier ones.
type wish struct {
	hint    router.Hint
	node    string // name of the node; "" for any
	level   *Consistency
	catchUp *time.Duration // nil means catch_up of the DSN
	session *Session
	id      string // name of the session; "" if it has none
}

// follow replaces options of a statement by those of its transaction, which are in tx. tx is
// nil if the transaction has no options.
func (w *wish) follow(tx *wish) {
	if tx == nil {
		return
	}
	if tx.hint != router.HintNone || tx.node != "" {
		w.hint, w.node = tx.hint, tx.node
	}
	if tx.level != nil {
		w.level = tx.level
	}
	if tx.catchUp != nil {
		w.catchUp = tx.catchUp
	}
	if tx.session != nil || tx.id != "" {
		w.session, w.id = tx.session, tx.id
	}
}

type wishKey struct{}

// wishOf returns the wish of ctx; nil if it has none.
func wishOf(ctx context.Context) *wish {
	w, _ := ctx.Value(wishKey{}).(*wish)
	return w
}

// with returns a copy of ctx with a changed wish.
func with(ctx context.Context, change func(*wish)) context.Context {
	var w wish
	if old := wishOf(ctx); old != nil {
		w = *old
	}
	change(&w)
	return context.WithValue(ctx, wishKey{}, &w)
}

// Primary sends the statements of the context to the primary, including reads.
func Primary(ctx context.Context) context.Context {
	return with(ctx, func(w *wish) { w.hint, w.node = router.HintPrimary, "" })
}

// Replica sends the statements of the context to a replica. If the replica refuses a
// statement because it writes, the driver sends it to the primary.
func Replica(ctx context.Context) context.Context {
	return with(ctx, func(w *wish) { w.hint, w.node = router.HintReplica, "" })
}

// Node sends the statements of the context only to one node. The name is the host, or
// host:port, as in the DSN.
func Node(ctx context.Context, name string) context.Context {
	return with(ctx, func(w *wish) { w.hint, w.node = router.HintNone, name })
}

// WithConsistency sets the consistency level for the reads of the context. It replaces the
// level of the DSN.
func WithConsistency(ctx context.Context, level Consistency) context.Context {
	return with(ctx, func(w *wish) { w.level = &level })
}

// MaxStaleness lets the reads of the context miss commits of the last d, but no older
// ones. It sets the consistency level [Bounded].
func MaxStaleness(ctx context.Context, d time.Duration) context.Context {
	return WithConsistency(ctx, Bounded(d))
}

// WithCatchUp lets the reads of the context wait up to d for a replica that has not yet replayed what
// the read must see. After that, the primary executes the read. d replaces catch_up of the DSN. If d
// is 0, reads do not wait. If d is more than 0, reads with the level [Strong] try a replica too.
func WithCatchUp(ctx context.Context, d time.Duration) context.Context {
	return with(ctx, func(w *wish) { w.catchUp = &d })
}

// WithSession makes the statements of the context part of s. Reads see all earlier writes
// of the session, and everything that its earlier reads have seen.
func WithSession(ctx context.Context, s *Session) context.Context {
	return with(ctx, func(w *wish) { w.session, w.id = s, "" })
}

// SessionOf returns the session that [WithSession] put into the context.
func SessionOf(ctx context.Context) (*Session, bool) {
	w := wishOf(ctx)
	if w == nil || w.session == nil {
		return nil, false
	}
	return w.session, true
}

// WithSessionID makes the statements of the context part of a session that the *sql.DB
// keeps under id, such as "user-42". The *sql.DB forgets the session when it was not used
// for session_timeout.
func WithSessionID(ctx context.Context, id string) context.Context {
	return with(ctx, func(w *wish) { w.session, w.id = nil, id })
}

// Option is an argument of Exec and Query that says where to send the statement. The
// driver removes it from the arguments before it sends them.
type Option struct{ apply func(*wish) }

var (
	// OnPrimary sends this statement to the primary.
	OnPrimary = Option{func(w *wish) { w.hint, w.node = router.HintPrimary, "" }}
	// OnReplica sends this statement to a replica.
	OnReplica = Option{func(w *wish) { w.hint, w.node = router.HintReplica, "" }}
)

// OnNode sends this statement only to one node, named as in the DSN.
func OnNode(name string) Option {
	return Option{func(w *wish) { w.hint, w.node = router.HintNone, name }}
}

// AtLevel sets the consistency level for this statement. It replaces the level of the DSN.
func AtLevel(level Consistency) Option {
	return Option{func(w *wish) { w.level = &level }}
}
