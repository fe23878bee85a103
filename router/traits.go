package router

import (
	"iter"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// A Trait is a property of a statement that decides how the driver sends it, or what the statement
// leaves on its connection. [Statement.Is] tests for it.
type Trait uint32

const (
	// EndsWithSession means that all effects of the statement end with its server session.
	EndsWithSession Trait = 1 << iota
	// PrecedesSnapshot means that the statement writes nothing and does not take the snapshot of its
	// transaction (PlannedStmtRequiresSnapshot in pquery.c). Applications send such statements before
	// the first query for a reason: some settings can only be changed there, and a LOCK must come
	// before the snapshot.
	PrecedesSnapshot
	// CopiesWithClient means that the text may contain COPY FROM STDIN or COPY TO STDOUT. During the
	// COPY, the server accepts no other statement in the same flush.
	CopiesWithClient
	// HasPlan means that the first statement has a plan, and can return rows of any type.
	HasPlan
	// EndsWithCommit means that the last statement is a COMMIT without AND CHAIN.
	EndsWithCommit
	// MayCommitEarly means that the text may commit something and then fail, without a COMMIT of its
	// own. This is possible for CALL, DO, and statements that cannot run in a transaction block, such
	// as VACUUM and CREATE INDEX CONCURRENTLY. A single statement of transaction control has it too.
	MayCommitEarly
	// Savepoint means that the statement sets or releases a savepoint. It writes nothing.
	Savepoint
	// OnlySets means that the statement changes settings for its transaction, and reads no data.
	OnlySets
	// TouchesState means that the text may leave state in its server session. This includes DO blocks
	// and functions of the application, because they may call set_config.
	TouchesState
	// OnlyLocks means that the text takes or releases advisory locks of the session, and changes no
	// other state.
	OnlyLocks
	// MayLeaveNoLock is like OnlyLocks, for a statement that releases a lock or may fail to take one.
	MayLeaveNoLock
	// Opaque means that the text executes code that the classifier cannot analyse: a function of the
	// application, CALL, DO or EXECUTE.
	Opaque
	// OutlastsDiscard means that the text may leave state that only the end of the session undoes.
	OutlastsDiscard
	// NeedsLaterStatements means that the statement is useful only for later statements of its server
	// session, such as SET. A statement that only uses or removes state does not have it.
	NeedsLaterStatements
	// MayChangeNames means that the same name may mean another object afterwards on this connection, for
	// example because the text may set search_path or the role.
	MayChangeNames
	// MayNotify means that the text may send a notification. A transaction that does nothing else gets its
	// ID only during its commit (PreCommit_Notify in async.c).
	MayNotify
	// NeedsSession means that the text may leave or use state of the server session that outlasts its transaction,
	// see [Statement.NeedsSessionWith]. What functions of the application do is not known.
	NeedsSession
	// ChangesRows means that the first statement is INSERT, UPDATE, DELETE or MERGE.
	ChangesRows
	// UsesTransactionTime means that the text may ask when its transaction began, as now() does.
	UsesTransactionTime
	// ReadsLastValue means that the text calls lastval or currval, whose results belong to the server session.
	ReadsLastValue
	// SetsConstants is like OnlySets, for values that follow from the text and its arguments alone.
	SetsConstants
	// OnlyLastValue is like ReadsLastValue, for a text that uses no other state.
	OnlyLastValue

	traitsKnown Trait = 1 << 31
)

// Is reports whether the statement has at least one of the traits in t.
func (s *Statement) Is(t Trait) bool {
	all := s.traits.Load()
	if all == 0 {
		all = s.findTraits()
	}
	return Trait(all)&t != 0
}

// findTraits determines and stores all traits. It reads the text again only for rare statements.
func (s *Statement) findTraits() uint32 {
	all, single := traitsKnown, s.Count == 1
	set := func(t Trait, has bool) {
		if has {
			all |= t
		}
	}
	set(EndsWithSession, single && !s.TxControl && s.hasVerb("CLOSE", "DEALLOCATE", "DISCARD", "LISTEN", "PREPARE", "RESET", "SET", "SHOW", "UNLISTEN"))
	set(PrecedesSnapshot, single && s.hasVerb("CHECKPOINT", "LISTEN", "LOCK", "NOTIFY", "RESET", "SET", "SHOW", "UNLISTEN"))
	set(CopiesWithClient, (s.Verb == "COPY" || s.Count > 1) && s.hasName("stdin", "stdout"))
	set(HasPlan, s.hasVerb("SELECT", "TABLE", "VALUES", "WITH", "INSERT", "UPDATE", "DELETE", "MERGE"))
	set(EndsWithCommit, s.TxControl && s.endsWithCommit())
	set(MayCommitEarly, s.mayCommitEarly())
	set(Savepoint, single && s.hasVerb("SAVEPOINT", "RELEASE"))
	set(OnlySets, s.EndsWithTx && (s.Verb == "SET" || (s.Verb == "SELECT" && !s.hasName("from"))))
	set(TouchesState, (s.Class == Session || s.SetsLocal) && !s.EndsWithTx)
	locks := s.UsesState && !s.SetsLocal && s.hasName(lockFunctions...) && !s.without(lockFunctions...).UsesState
	set(OnlyLocks, locks)
	set(MayLeaveNoLock, locks && single && s.hasName(lockFunctions[2:]...))
	set(Opaque, s.isOpaque())
	loads := s.Verb == "LOAD" || (s.Count > 1 && s.mentions("load"))
	set(OutlastsDiscard, (s.UsesState && (loads || s.mentions(lasting...))) || (all&Opaque != 0 && s.hasBlockInOtherLanguage()))
	leavesState := s.Count <= 1 && (s.UsesState || s.TxControl)
	selectsState := leavesState && s.Verb == "SELECT" && (locks || s.hasName("set_config") || strings.HasPrefix(s.Reason, "temporary "))
	set(NeedsLaterStatements, selectsState || (leavesState && s.hasVerb("BEGIN", "START", "CREATE", "DECLARE", "LISTEN", "PREPARE", "SET")))
	set(MayChangeNames, s.Invalidates || all&Opaque != 0 || (s.SetsLocal && s.setsBuiltInParameter()))
	set(MayNotify, all&Opaque != 0 || (s.Class >= Write && s.hasName("notify", "pg_notify")))
	set(NeedsSession, s.NeedsSessionWith(nil, false))
	set(ChangesRows, s.hasVerb("INSERT", "UPDATE", "DELETE", "MERGE"))
	set(UsesTransactionTime, s.hasName("now", "transaction_timestamp", "current_timestamp", "current_date", "current_time", "localtimestamp", "localtime"))
	set(ReadsLastValue, s.UsesState && s.hasName("lastval", "currval"))
	set(OnlyLastValue, all&ReadsLastValue != 0 && !s.SetsLocal && !s.without("lastval", "currval").UsesState)
	set(SetsConstants, all&OnlySets != 0 && (s.Verb == "SET" || (all&UsesTransactionTime == 0 && s.onlyCalls("set_config", "current_setting"))))
	s.traits.Store(uint32(all))
	return uint32(all)
}

// lockFunctions take or release advisory locks of the session. After the first two, the session
// certainly has a lock.
var lockFunctions = []string{
	"pg_advisory_lock", "pg_advisory_lock_shared",
	"pg_try_advisory_lock", "pg_try_advisory_lock_shared", "pg_advisory_unlock", "pg_advisory_unlock_shared", "pg_advisory_unlock_all",
}

// lasting lists functions whose effect on the session survives DISCARD ALL (discard.c). Only the
// end of the session undoes it.
var lasting = []string{
	"dblink_connect", // and dblink_connect_u
	"pg_backup_start",
	"pg_start_backup", // name before PostgreSQL 15
	"pg_replication_origin_session_setup",
	"pg_replication_origin_xact_setup",
	"_replication_slot", // a temporary slot keeps WAL
	"setseed",
}

func (s *Statement) mayCommitEarly() bool {
	switch {
	case s.Class <= Write:
		return false
	case s.Count > 1: // one implicit transaction up to the first COMMIT
		return s.hasName("call", "do")
	case s.TxControl:
		return true
	case s.Verb == "DO":
		return s.mentions("commit", "call", "execute", "listen", `\`) // a backslash may begin an escaped letter
	case s.hasVerb("ALTER", "COMMENT", "COPY", "CREATE", "DROP", "GRANT", "IMPORT", "REASSIGN", "REFRESH", "REVOKE", "SECURITY"):
		return s.hasName("concurrently", "database", "subscription", "system", "tablespace")
	default:
		return true
	}
}

func (s *Statement) isOpaque() bool {
	switch {
	case !s.SetsLocal || !s.UsesState:
		return s.SetsLocal
	case s.hasVerb("SET", "RESET", "DISCARD", "LOAD"):
		return s.Count > 1
	default:
		return s.Verb != "SELECT" || s.Count > 1 || s.without("set_config").SetsLocal
	}
}

// setsBuiltInParameter reports whether set_config may be called for a parameter that is not the application's.
func (s *Statement) setsBuiltInParameter() bool {
	var before, prev token
	for t := range s.tokens() {
		if s.isOneOf(before, "set_config") && (!t.isText(s.SQL) || !strings.Contains(s.SQL[t.start:t.end], ".")) {
			return true
		}
		before, prev = prev, t
	}
	return false
}

// onlyCalls reports whether the text calls no other functions, and has no constant for the present time.
func (s *Statement) onlyCalls(functions ...string) bool {
	var prev token
	for t := range s.tokens() {
		if s.SQL[t.start:t.end] == "(" && prev.isName() && !s.isOneOf(prev, append(functions, "cast", "select")...) {
			return false
		}
		prev = t
	}
	return !s.mentions("'now", "'today")
}

func (s *Statement) endsWithCommit() bool {
	var before, last token
	for t := range s.tokens() {
		if t.kind != semicolon {
			before, last = last, t
		}
	}
	return s.isOneOf(last, "commit", "end") || (s.isOneOf(last, "work", "transaction") && s.isOneOf(before, "commit", "end"))
}

func (s *Statement) hasVerb(verbs ...string) bool { return slices.Contains(verbs, s.Verb) }

// tokens yields the tokens of the text. A text that is too long for the classifier has none.
func (s *Statement) tokens() iter.Seq[token] {
	return func(yield func(token) bool) {
		if len(s.SQL) > maxSQL {
			return
		}
		scan := scanner{src: s.SQL}
		for t := scan.next(); t.kind != end && yield(t); {
			t = scan.next()
		}
	}
}

// isOneOf reports whether t is one of the names or keywords, in any case, with or without quotes.
func (s *Statement) isOneOf(t token, names ...string) bool {
	text := strings.Trim(s.SQL[t.start:t.end], `"`)
	return t.isName() && slices.ContainsFunc(names, func(name string) bool { return strings.EqualFold(text, name) })
}

// hasName reports whether one of the names or keywords occurs outside strings and comments.
func (s *Statement) hasName(names ...string) bool {
	for t := range s.tokens() {
		if s.isOneOf(t, names...) {
			return true
		}
	}
	return false
}

// mentions reports whether one of the lower-case parts occurs anywhere, also in the body of a DO block.
func (s *Statement) mentions(parts ...string) bool {
	text := strings.ToLower(s.SQL)
	return slices.ContainsFunc(parts, func(part string) bool { return strings.Contains(text, part) })
}

// without classifies the text as if it did not call the given functions.
func (s *Statement) without(functions ...string) *Statement {
	var text strings.Builder
	var copied int32
	for t := range s.tokens() {
		if s.isOneOf(t, functions...) {
			text.WriteString(s.SQL[copied:t.start] + " now") // a function without effect
			copied = t.end
		}
	}
	return Classify(text.String() + s.SQL[copied:])
}

// newPassword finds the password in CREATE ROLE, ALTER ROLE and the like. Comments may stand before it,
// and it may be quoted with dollar signs.
var newPassword = regexp.MustCompile(`(?is)\bpassword(\s|/\*.*?\*/|--[^\n]*\n)*([eu]?&?'|\$).*`)

// WithoutPassword returns the text of a statement for a log. The text is cut off before a new
// password.
func WithoutPassword(sql string) string { return newPassword.ReplaceAllString(sql, "PASSWORD …") }

// Parameters returns the highest number of a parameter such as $1 in the text; 0 if there is none.
func (s *Statement) Parameters() int {
	if n := s.params.Load(); n > 0 {
		return int(n - 1)
	}
	var highest uint64
	for t := range s.tokens() {
		if digits, ok := strings.CutPrefix(s.SQL[t.start:t.end], "$"); ok {
			n, _ := strconv.ParseUint(digits, 10, 16) // 0 for a string in dollar quotes
			highest = max(highest, n)
		}
	}
	s.params.Store(int32(highest) + 1)
	return int(highest)
}
