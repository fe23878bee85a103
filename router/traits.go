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
	// HasString means that the text contains a single quote, and so probably a string constant.
	HasString
	// SetsReadOnly means that the statement is BEGIN, START TRANSACTION or SET TRANSACTION with READ ONLY.
	SetsReadOnly
	// MayEndReadOnly means that the text may end the read-only mode of its transaction, or do one of the writes that this mode
	// permits. A function cannot end the mode, because its transaction has a snapshot (check_transaction_read_only in variable.c).
	// After AND CHAIN, the next transaction does not get the mode of one that has failed.
	MayEndReadOnly
	// NamesPrepared means that the text has the word PREPARED, as in COMMIT PREPARED.
	NamesPrepared
	// NamesIsolation means that the text mentions an isolation level, or a setting for it.
	NamesIsolation
	// MaySetUnlisted means that the text may set a parameter of the application. pg_settings does not show those
	// (add_placeholder_variable in guc.c).
	MaySetUnlisted
	// MaySilence means that the text may set client_min_messages to a level without warnings.
	MaySilence
	// MayShowLockTimeout means that the result may contain the setting lock_timeout.
	MayShowLockTimeout
	// NamesAdvisoryLock means that the text mentions a function for advisory locks.
	NamesAdvisoryLock

	traitsKnown Trait = 1 << 31
)

// Is reports whether the statement has at least one of the traits in t.
func (s *Statement) Is(t Trait) bool {
	all := s.traits.Load()
	if all == 0 {
		all = s.findTraits()
	}
	if t&searched != 0 {
		all |= s.searchedTraits()
	}
	return Trait(all)&t != 0
}

// set adds t if has is true.
func (all *Trait) set(t Trait, has bool) {
	if has {
		*all |= t
	}
}

// findTraits determines and stores all traits. It reads the text again only for rare statements.
func (s *Statement) findTraits() uint32 {
	all, single := traitsKnown, s.Count == 1
	all.set(EndsWithSession, single && !s.TxControl && s.hasVerb("CLOSE", "DEALLOCATE", "DISCARD", "LISTEN", "PREPARE", "RESET", "SET", "SHOW", "UNLISTEN"))
	all.set(PrecedesSnapshot, single && s.hasVerb("CHECKPOINT", "LISTEN", "LOCK", "NOTIFY", "RESET", "SET", "SHOW", "UNLISTEN"))
	all.set(CopiesWithClient, (s.Verb == "COPY" || s.Count > 1) && s.hasName("stdin", "stdout"))
	all.set(HasPlan, s.hasVerb("SELECT", "TABLE", "VALUES", "WITH", "INSERT", "UPDATE", "DELETE", "MERGE"))
	all.set(EndsWithCommit, s.TxControl && s.endsWithCommit())
	all.set(MayCommitEarly, s.mayCommitEarly())
	all.set(Savepoint, single && s.hasVerb("SAVEPOINT", "RELEASE"))
	all.set(OnlySets, s.EndsWithTx && (s.Verb == "SET" || (s.Verb == "SELECT" && !s.hasName("from"))))
	all.set(TouchesState, (s.Class == Session || s.SetsLocal) && !s.EndsWithTx)
	locks := s.UsesState && !s.SetsLocal && s.hasName(lockFunctions...) && !s.without(lockFunctions...).UsesState
	all.set(OnlyLocks, locks)
	all.set(MayLeaveNoLock, locks && single && s.hasName(lockFunctions[2:]...))
	all.set(Opaque, s.isOpaque())
	loads := s.Verb == "LOAD" || (s.Count > 1 && s.mentions("load"))
	all.set(OutlastsDiscard, (s.UsesState && (loads || s.mentions(lasting...))) || (all&Opaque != 0 && s.hasBlockInOtherLanguage()))
	leavesState := s.Count <= 1 && (s.UsesState || s.TxControl)
	selectsState := leavesState && s.Verb == "SELECT" && (locks || s.hasName("set_config") || strings.HasPrefix(s.Reason, "temporary "))
	all.set(NeedsLaterStatements, selectsState || (leavesState && s.hasVerb("BEGIN", "START", "CREATE", "DECLARE", "LISTEN", "PREPARE", "SET")))
	all.set(MayChangeNames, s.Invalidates || all&Opaque != 0 || (s.SetsLocal && s.setsBuiltInParameter()))
	all.set(MayNotify, all&Opaque != 0 || (s.Class >= Write && s.hasName("notify", "pg_notify")))
	all.set(NeedsSession, s.NeedsSessionWith(nil, false))
	all.set(ChangesRows, s.hasVerb("INSERT", "UPDATE", "DELETE", "MERGE"))
	all.set(UsesTransactionTime, s.hasName("now", "transaction_timestamp", "current_timestamp", "current_date", "current_time", "localtimestamp", "localtime"))
	all.set(ReadsLastValue, s.UsesState && s.hasName("lastval", "currval"))
	all.set(OnlyLastValue, all&ReadsLastValue != 0 && !s.SetsLocal && !s.without("lastval", "currval").UsesState)
	all.set(SetsConstants, all&OnlySets != 0 && (s.Verb == "SET" || (all&UsesTransactionTime == 0 && s.onlyCalls("set_config", "current_setting"))))
	all.set(HasString, strings.Contains(s.SQL, "'"))
	all.set(SetsReadOnly, single && s.TxControl && s.setsReadOnly())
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

func (s *Statement) setsReadOnly() bool {
	ofTransaction := s.hasVerb("BEGIN", "START") || (s.Verb == "SET" && s.hasName("transaction") && !s.hasName("characteristics"))
	return ofTransaction && s.hasName("only")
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
