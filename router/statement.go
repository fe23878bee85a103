package router

import (
	"fmt"
	"sync/atomic"
)

// Class determines where a statement may run and how it must be sent. A larger class has stricter
// requirements.
type Class uint8

const (
	// Read is a pure read: any node that is fresh enough may execute it.
	Read Class = iota
	// PrimaryRead changes nothing and may be sent again. But it reads something that differs
	// between servers, such as locks, statistics, settings or sequences. Only the primary's
	// result is right.
	PrimaryRead
	// Write must run on the primary, and may run in a transaction block.
	Write
	// Utility must run on the primary, and must be sent alone. It may refuse to run in a
	// transaction block, may end one, or may use a protocol of its own.
	Utility
	// Session must run on the primary. It uses or changes state of the server session, so that
	// the next statements must use the same connection.
	Session
)

var classNames = [...]string{Read: "read", PrimaryRead: "primary read", Write: "write", Utility: "utility", Session: "session"}

// String returns the class in lower case, such as "primary read".
func (c Class) String() string {
	if int(c) < len(classNames) {
		return classNames[c]
	}
	return fmt.Sprintf("Class(%d)", uint8(c))
}

// Hint is the request for a node in a statement's leading comment.
type Hint uint8

const (
	// HintNone means that there is no hint.
	HintNone Hint = iota
	// HintPrimary stands for /* helios:primary */.
	HintPrimary
	// HintReplica stands for /* helios:replica */.
	HintReplica
)

var hintNames = [...]string{HintNone: "none", HintPrimary: "primary", HintReplica: "replica"}

// String returns "none", "primary" or "replica".
func (h Hint) String() string {
	if int(h) < len(hintNames) {
		return hintNames[h]
	}
	return fmt.Sprintf("Hint(%d)", uint8(h))
}

// A Statement describes an SQL text, as far as that is possible without a server. It does not
// change, except through Learn, and is safe for concurrent use.
type Statement struct {
	SQL   string
	Class Class
	Hint  Hint
	// Count is the number of statements in the text, 0 if it is empty.
	Count int
	// Verb is the first word of the first statement, in upper case; "" if PostgreSQL has no such
	// statement.
	Verb string
	// Reason explains the class of the text.
	Reason string
	// TxControl is set if any statement begins or ends a transaction, a subtransaction or a
	// prepared transaction, or sets properties of a transaction.
	TxControl bool
	// Invalidates is set if prepared statements of the connection may be invalid afterwards.
	// Examples are DDL, DISCARD, DEALLOCATE, and a change of search_path or role.
	Invalidates bool
	// SetsLocal is set if settings such as synchronous_commit may have changed afterwards, at
	// least until the transaction ends.
	SetsLocal bool
	// UsesState is set if the text uses or changes state of the server session. Its class is then
	// Session. Transaction control alone does not set it.
	UsesState bool
	// EndsWithTx is set if the text uses only session state that ends with the transaction, such
	// as SET LOCAL. A replica may execute it in a read-only transaction.
	EndsWithTx bool
	// PerServer is set if a standby would execute the text without an error, but with a wrong
	// result or effect. Examples are pg_locks, advisory locks and pg_cancel_backend.
	PerServer bool
	// Deallocates is set if the text creates or removes prepared statements of the application.
	Deallocates bool
	// ByCatalog is set if the statement is a read only according to the [Catalog]. Another program may
	// have changed the database since. A standby would refuse to write, but the primary would not: send
	// the statement there in a read-only transaction, or like a write.
	ByCatalog bool
	// Functions contains the functions that are the only reason for the class Write, because they are
	// unknown or may write. If all of them only read, the statement is a read. Names are in the form of
	// PostgreSQL's catalog, with the schema if the text has one. Functions is empty if the class
	// has another reason, if the text has several statements, or if there are more than eight such
	// functions.
	Functions []string
	// MayOnlyRead is set if the text itself only reads, and needs the primary because it reaches code that may
	// write: a function, also through a view, a policy, an operator or a cast.
	MayOnlyRead bool
	// Footprint has the tables of the text. Only a result of [Catalog.With] knows them.
	Footprint Footprint

	hash    uint64        // of SQL; set by a Cache
	unknown *unknownNames // nil if there are none
	sources []any         // of the facts that have classified it
	pending bool          // a result of Catalog.With does not know all names yet
	edition uint32        // number of the Cache's catalog that has determined the class
	traits  atomic.Uint32 // of type Trait; 0 before the first call of Is
	found   atomic.Uint32 // likewise, for the traits in searched
	digest  atomic.Uint64 // result of Fingerprint; 0 before its first call
	params  atomic.Int32  // result of Parameters, plus 1; 0 before its first call
	learned atomic.Bool   // a standby has refused it
	recent  atomic.Bool   // used since the Cache last searched for a place
}

// Sources returns each [Fact.Source] that the classifier has got for the text, also with an unknown name. The caller must
// not change the slice.
func (s *Statement) Sources() []any { return s.sources }

// Learned reports whether a standby has refused this text.
func (s *Statement) Learned() bool { return s.learned.Load() }

// Learn notes that a standby has refused this text. From then on it goes to the primary.
func (s *Statement) Learn() { s.learned.Store(true) }

// unknownNames are names that may change the class of a statement when the Catalog knows them.
type unknownNames struct {
	names []Name
	taken atomic.Bool
}

// maxUnknown is the maximum number of unknownNames in a statement.
const maxUnknown = 64

// TakeUnknown returns the names that may change the class when the [Catalog] knows them. It returns
// them only once, because one query to the database is enough.
func (s *Statement) TakeUnknown() []Name {
	if s.unknown == nil || s.unknown.taken.Load() || s.unknown.taken.Swap(true) {
		return nil
	}
	return s.unknown.names
}

// HasUnknown reports whether the class may still change, because the [Catalog] does not know all names yet.
func (s *Statement) HasUnknown() bool { return s.unknown != nil || s.pending }

// wants records an unknown name.
func (s *Statement) wants(name Name) {
	if s.unknown == nil {
		s.unknown = new(unknownNames)
	}
	if len(s.unknown.names) < maxUnknown {
		s.unknown.names = append(s.unknown.names, name)
	}
}
