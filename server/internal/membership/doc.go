// Package membership makes a companion a member of a cluster, and keeps its entry in the log correct.
// On the leader, it also adds other companions.
//
//   - member.go: [Keeper.Run], from the first start to the copy of the primary's data
//   - hello.go: what companions tell each other without a leader; older.go: members of older releases
//   - founding.go: which peer creates a new cluster; found.go: how it does so
//   - claim.go: a new cluster that another one claims; datadir.go: restored backups and replicas
//   - join.go: the request to join, and the leader's answer; vote.go: which members vote
//   - addresses.go: members at new addresses
//   - password.go: how a member gets the cluster's password before it follows the leader
//
// # Invariants
//
//   - Peers never choose two founders.
//   - The leader changes the members and the settings one request at a time: see [Keeper.LockChanges].
//   - When Run returns, everything it started has ended.
package membership
