package router

import "strings"

// consequence is a set of properties that follow from the first word of a statement.
type consequence uint8

const (
	controlsTx consequence = 1 << iota
	voidsPrepared
	setsSettings
	changesState
	deallocates
	endsWithTx // the statement's session state ends with the transaction
)

// A rule contains the class and the properties of all statements that begin with a certain word.
// The rest of a statement can only raise the class.
type rule struct {
	verb  string // empty: no statement begins with this word
	class Class
	flags consequence
	query bool // the statement has expressions, which may call functions
}

var rules = [words]rule{
	wordSelect: {"SELECT", Read, 0, true},
	wordTable:  {"TABLE", Read, 0, true},
	wordValues: {"VALUES", Read, 0, true},
	wordWith:   {"WITH", Read, 0, true},

	wordShow: {"SHOW", PrimaryRead, 0, false}, // each server has its own settings

	wordDelete:   {"DELETE", Write, 0, true},
	wordInsert:   {"INSERT", Write, 0, true},
	wordLock:     {"LOCK", Write, 0, false},
	wordMerge:    {"MERGE", Write, 0, true},
	wordNotify:   {"NOTIFY", Write, 0, false},
	wordTruncate: {"TRUNCATE", Write, 0, false},
	wordUpdate:   {"UPDATE", Write, 0, true},

	wordAlter:      {"ALTER", Utility, voidsPrepared, false},
	wordAnalyze:    {"ANALYZE", Utility, 0, false},
	wordCall:       {"CALL", Utility, setsSettings, true},
	wordCheckpoint: {"CHECKPOINT", Utility, 0, false},
	wordCluster:    {"CLUSTER", Utility, 0, false},
	wordComment:    {"COMMENT", Utility, 0, false},
	wordCopy:       {"COPY", Utility, 0, false},
	wordCreate:     {"CREATE", Utility, voidsPrepared, false},
	wordDo:         {"DO", Utility, setsSettings | voidsPrepared, false},
	wordDrop:       {"DROP", Utility, voidsPrepared, false},
	wordGrant:      {"GRANT", Utility, 0, false},
	wordImport:     {"IMPORT", Utility, voidsPrepared, false},
	wordReassign:   {"REASSIGN", Utility, voidsPrepared, false},
	wordRefresh:    {"REFRESH", Utility, 0, false},
	wordReindex:    {"REINDEX", Utility, 0, false},
	wordRepack:     {"REPACK", Utility, 0, false},
	wordRevoke:     {"REVOKE", Utility, 0, false},
	wordSecurity:   {"SECURITY", Utility, 0, false},
	wordVacuum:     {"VACUUM", Utility, 0, false},

	wordClose:      {"CLOSE", Session, changesState | endsWithTx, false},
	wordDeallocate: {"DEALLOCATE", Session, changesState | deallocates | voidsPrepared, false},
	wordDeclare:    {"DECLARE", Session, changesState | endsWithTx, true},
	wordDiscard:    {"DISCARD", Session, changesState | deallocates | voidsPrepared | setsSettings, false},
	wordExecute:    {"EXECUTE", Session, changesState | setsSettings, false},
	wordFetch:      {"FETCH", Session, changesState | endsWithTx, false},
	wordListen:     {"LISTEN", Session, changesState, false},
	wordLoad:       {"LOAD", Session, changesState | setsSettings, false},
	wordMove:       {"MOVE", Session, changesState | endsWithTx, false},
	wordPrepare:    {"PREPARE", Session, changesState | deallocates, false},
	wordReset:      {"RESET", Session, changesState | setsSettings, false},
	wordSet:        {"SET", Session, changesState | setsSettings, false},
	wordUnlisten:   {"UNLISTEN", Session, changesState, false},

	wordAbort:     {"ABORT", Session, controlsTx, false},
	wordBegin:     {"BEGIN", Session, controlsTx, false},
	wordCommit:    {"COMMIT", Session, controlsTx, false},
	wordEnd:       {"END", Session, controlsTx, false},
	wordRelease:   {"RELEASE", Session, controlsTx | endsWithTx, false},
	wordRollback:  {"ROLLBACK", Session, controlsTx, false},
	wordSavepoint: {"SAVEPOINT", Session, controlsTx | endsWithTx, false},
	wordStart:     {"START", Session, controlsTx, false},

	wordExplain: {"EXPLAIN", Read, 0, false},
}

// begin applies the rule for the first word of a statement. Opening parentheses before it do not
// count.
func (c *classifier) begin(w word) {
	r := rules[w]
	if r.verb == "" {
		c.verb = plainWord
		c.raise(Utility, "unknown statement")
		return
	}
	if c.s.Count == 1 && !c.explain {
		c.s.Verb = r.verb
	}
	if w == wordExplain {
		c.skipExplain()
		return
	}
	c.verb, c.query = w, r.query
	if w == wordWith {
		*c.frame() |= inWith
	}
	if r.flags&endsWithTx != 0 || (w == wordSet && c.next.word == wordLocal) {
		c.useTxState(r.verb)
	} else {
		c.raise(r.class, r.verb)
	}
	c.apply(r.flags)
}

// apply sets the statement's fields for flags. It does so for EXPLAIN too, although only EXPLAIN
// ANALYZE executes the statement.
func (c *classifier) apply(flags consequence) {
	s := c.s
	s.TxControl = s.TxControl || flags&controlsTx != 0
	s.Invalidates = s.Invalidates || flags&voidsPrepared != 0
	s.SetsLocal = s.SetsLocal || flags&setsSettings != 0
	s.UsesState = s.UsesState || flags&changesState != 0
	s.Deallocates = s.Deallocates || flags&deallocates != 0
}

// skipExplain skips EXPLAIN and its options. The class is that of the explained statement.
func (c *classifier) skipExplain() {
	c.explain = true
	for c.next.word == wordAnalyze || c.next.word == wordVerbose {
		c.advance()
	}
	if c.next.kind != open {
		return
	}
	c.advance()
	switch c.next.word {
	case wordSelect, wordValues, wordTable, wordWith:
		c.push()
		return
	}
	if c.next.kind == open {
		c.push()
		return
	}
	for c.next.kind != end && c.next.kind != semicolon && c.cur.kind != closing {
		c.advance()
	}
}

// clause handles words whose meaning depends on the kind of statement.
func (c *classifier) clause() {
	switch c.verb {
	case wordCreate:
		c.createClause()
	case wordPrepare:
		if c.index == 1 && c.cur.word == wordTransaction {
			c.s.TxControl = true
		}
	case wordSet, wordReset:
		c.setClause()
	case wordDeclare:
		if c.cur.word == wordWith && strings.EqualFold(c.text(c.next), "hold") {
			c.lasting = true
		}
	}
}

// setClause handles the words after SET and RESET.
func (c *classifier) setClause() {
	if c.index > 3 {
		return
	}
	switch c.cur.word {
	case wordTransaction:
		c.s.TxControl = c.s.TxControl || c.index < 3 // not for SET SESSION CHARACTERISTICS AS TRANSACTION
		c.lasting = true                             // on the primary, because a standby refuses some forms, such as SET TRANSACTION SNAPSHOT
	case wordAll, wordAuthorization, wordRole, wordSchema, wordSearchPath:
		c.s.Invalidates = true
	}
}

// settingName handles a name after SET and RESET that is no keyword, for example because it is quoted. The case of a
// parameter's name does not matter even then (guc_name_compare in guc.c).
func (c *classifier) settingName() {
	switch strings.ToLower(strings.Trim(c.text(c.cur), `"`)) {
	case "search_path", "role", "session_authorization":
		c.s.Invalidates = c.s.Invalidates || c.index <= 3
	}
}

// createClause handles temporary objects and CREATE TABLE AS EXECUTE. It also finds SQL functions
// with semicolons in their body, by counting BEGIN ATOMIC, CASE and END as psql does.
func (c *classifier) createClause() {
	switch c.cur.word {
	case wordTemp:
		switch c.prev.word {
		case wordCreate, wordReplace, wordLocal, wordGlobal:
			c.useState("temporary object")
		}
	case wordExecute:
		if c.prev.word == wordAs {
			c.useState("EXECUTE")
		}
	case wordFunction, wordProcedure:
		c.routine = c.routine || c.index <= 3
	case wordBegin:
		if c.routine && c.next.word == wordAtomic {
			c.atomic++
		}
	case wordCase:
		if c.atomic > 0 {
			c.atomic++
		}
	case wordEnd:
		if c.atomic > 0 {
			c.atomic--
		}
	}
}
