package offload

// A Reason says why a read runs on the primary. Its name is a key in helios.Stats and the label of a metric.
type Reason uint8

// The reasons. docs/driver/routing.md lists them for users.
const (
	None         Reason = iota // nothing requires the primary
	Requested                  // a hint, a named node, target_session_attrs, or consistency=strong
	Transaction                // the transaction may write, or the connection has state on the server
	Statement                  // it asks about the server, or a replica has refused it
	Serializable               // sessions are serializable by default
	UnknownName                // the catalog does not know one of its names yet
	UnknownLSN                 // the position that it must see is not known yet
	Behind                     // no replica has replayed that position
	Timeline                   // no replica is known to be on the primary's timeline
	NoReplica                  // no replica is up and suitable
	Function                   // it reaches a function that may write, and is not known to have written
	Spill                      // the replicas are busy, and primary_reads=spill lets the primary help

	reasonCount
)

// reasons has the name of each reason. It also has a remedy if a healthy replica could answer the read.
var reasons = [reasonCount]struct{ name, remedy string }{
	Requested:    {name: "requested"},
	Transaction:  {name: "transaction"},
	Statement:    {name: "statement"},
	Serializable: {"serializable", "standbys refuse serializable: lower default_transaction_isolation, or read in read-only transactions that ask for repeatable read"},
	UnknownName:  {"unknown_name", "the driver has not found the names of these reads in the catalog: see the reason in Cluster.Explain, and check that the user may read pg_catalog"},
	UnknownLSN:   {"unknown_position", "the positions of the last writes were not known: use lsn=eager and set catch_up; with consistency=global, check that the primary answers"},
	Behind:       {"behind", "the replicas had not replayed what the reads must see: helios ping names the next step for this connection string, and package heliosdebug the write for each read"},
	Timeline:     {"timeline", "the replicas are not known to follow the new primary: check that they do, and grant pg_monitor to the user"},
	NoReplica:    {name: "no_replica"},
	Function:     {"function", "these reads call functions that may write: declare those that only read as STABLE; package heliosdebug names them"},
	Spill:        {name: "spill"},
}

// String returns the name of the reason; "" for None.
func (r Reason) String() string { return reasons[r].name }

// Remedy returns what helps most reads with this reason; "" if nothing does.
func (r Reason) Remedy() string { return reasons[r].remedy }
