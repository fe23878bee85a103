package router

import (
	"bytes"
	"strings"
)

// relations maps a system view to the reason why only the primary's result is right.
var relations = newRelationTable()

// relationGroups contains the views of pg_catalog (PostgreSQL 13 to 19) and of common extensions
// whose contents differ between servers. Views with the prefixes pg_stat_ and pg_statio_ differ
// too, except those in standbyViews. All other relations of pg_catalog and information_schema are
// replicated.
var relationGroups = []struct{ why, names string }{
	{"each server has its own locks", "pg_locks"},
	{"only the primary has prepared transactions", "pg_prepared_xacts"},
	{"a standby is up to 32 values ahead", "pg_sequences"},
	{"each server has its own slots", "pg_replication_slots pg_replication_origin_status"},
	{"each server has its own files", "pg_available_extensions pg_available_extension_versions"},
	{"each server has its own memory", memoryViews},
	{"each server has its own statistics", statisticsViews},
}

const statisticsViews = `
pg_qualstats pg_qualstats_all pg_qualstats_pretty pg_wait_sampling_current pg_wait_sampling_history
pg_wait_sampling_profile`

const memoryViews = `
pg_aios pg_backend_memory_contexts pg_buffercache pg_buffercache_numa pg_buffercache_os_pages
pg_dsm_registry_allocations pg_shmem_allocations pg_shmem_allocations_numa pg_wait_events`

// settingViews show the configuration of one server. If the session has changed settings, they
// show the session's values on every server.
const settingViews = "pg_config pg_file_settings pg_hba_file_rules pg_ident_file_mappings pg_settings"

// standbyViews have rows only on a standby.
const standbyViews = "pg_stat_database_conflicts pg_stat_recovery pg_stat_recovery_prefetch pg_stat_wal_receiver"

// A relation is an entry of the table of system views.
type relation struct {
	reason    string // for Statement.Reason; empty if any node may answer
	perServer bool   // see Statement.PerServer
}

// statisticsView is for all views with the prefixes pg_stat_ and pg_statio_ that are not in the
// table.
var statisticsView = relation{"statistics: each server has its own", true}

func newRelationTable() map[string]relation {
	t := make(map[string]relation)
	for _, group := range relationGroups {
		for name := range strings.FieldsSeq(group.names) {
			t[name] = relation{name + ": " + group.why, true}
		}
	}
	for name := range strings.FieldsSeq(settingViews) {
		t[name] = relation{name + ": each server has its own settings", false}
	}
	for name := range strings.FieldsSeq(standbyViews) {
		t[name] = relation{}
	}
	return t
}

// maxName is the maximum length of an identifier in bytes (NAMEDATALEN - 1). PostgreSQL truncates
// longer ones.
const maxName = 63

// lookupRelation finds a system view by its name. Case does not matter.
func lookupRelation(name string) relation {
	var buffer [maxName]byte
	lower := buffer[:copy(buffer[:], name)]
	for i, b := range lower {
		if 'A' <= b && b <= 'Z' {
			lower[i] = b | 0x20
		}
	}
	if r, listed := relations[string(lower)]; listed {
		return r
	}
	if bytes.HasPrefix(lower, []byte("pg_stat_")) || bytes.HasPrefix(lower, []byte("pg_statio_")) {
		return statisticsView
	}
	return relation{}
}

// Signs that a statement reads a sequence. The text does not show whether a relation is a table
// or a sequence, but these names are rare for other things.
const (
	sequenceColumn uint8 = 1 << iota // last_value, log_cnt, is_called
	sequenceName                     // the name that PostgreSQL gives to the sequence of a serial or identity column
)

// noun handles a name that is neither a keyword nor before a parenthesis. If it is also the name
// of a system view or of a sequence's column, the statement goes to the primary. That is never
// wrong, but may put an unnecessary read on the primary.
func (c *classifier) noun() {
	src, start, stop := c.scan.src, int(c.cur.start), int(c.cur.end)
	if c.cur.kind == quoted {
		start, stop = start+1, stop-1
	}
	if stop-start < len("a_seq") {
		return
	}
	if src[stop-1]|0x20 == 'q' {
		c.sequence(src[start:stop])
	}
	switch uint16(src[start]|0x20)<<8 | uint16(src[start+1]|0x20) {
	case 'p'<<8 | 'g':
		if r := lookupRelation(src[start:stop]); r.reason != "" {
			c.raise(PrimaryRead, r.reason)
			c.s.PerServer = c.s.PerServer || r.perServer
		}
	case 'l'<<8 | 'a', 'l'<<8 | 'o', 'i'<<8 | 's':
		c.column(src[start:stop])
	}
}

// sequence checks whether a relation in the statement may be a sequence.
func (c *classifier) sequence(name string) {
	if len(name) < 4 || !equalsLower(name[len(name)-4:], "_seq") || c.next.kind == dot {
		return
	}
	switch c.lead.word {
	case wordFrom, wordTable, softWord: // softWord: JOIN, for example
		c.asksSequence(sequenceName)
	}
}

// column checks for the columns that only sequences have. After AS, such a name is only an alias.
func (c *classifier) column(name string) {
	if c.prev.word == wordAs {
		return
	}
	for _, column := range [...]string{"last_value", "log_cnt", "is_called"} {
		if len(name) == len(column) && equalsLower(name, column) {
			c.asksSequence(sequenceColumn)
		}
	}
}

// asksSequence notes that the statement seems to read a sequence. The WAL records sequence values
// 32 ahead (SEQ_LOG_VALS in sequence.c), and a standby shows the recorded value.
func (c *classifier) asksSequence(what uint8) {
	c.raise(PrimaryRead, "a sequence, by its name or columns: a standby is up to 32 values ahead")
	c.sequences |= what
	if c.sequences == sequenceColumn|sequenceName {
		c.s.PerServer = true
	}
}
