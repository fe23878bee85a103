package tracker

import "github.com/heliosdb/helios/wal"

// databaseSlots is the number of floors for single databases. Those that share one only make each other's reads wait.
const databaseSlots = 1021

// The scopes of floors. Those of single databases are between the two.
const (
	allDatabases  scope = Buckets
	unknownTables scope = allDatabases + databaseSlots + 1 // it counts only for drivers that name no database; the highest scope
)

// databaseScope returns the scope for all tables of a database. The OID 0 stands for all databases, as in the WAL.
func databaseScope(oid uint32) scope {
	if oid == 0 {
		return allDatabases
	}
	return allDatabases + 1 + scope(oid%databaseSlots)
}

// floors has the ends of the last commits that count for more than single tables.
type floors struct {
	last    [unknownTables - allDatabases + 1]wal.LSN
	highest wal.LSN
}

func (f *floors) raise(s scope, at wal.LSN) {
	f.last[s-allDatabases] = at
	f.highest = max(f.highest, at)
}

// of returns the floor for the reads in a database. With the OID 0 it holds for any read.
func (f *floors) of(database uint32) wal.LSN {
	if database == 0 {
		return f.highest
	}
	return max(f.last[0], f.last[databaseScope(database)-allDatabases])
}
