// Package datadir deletes and replaces the data of a node: its data directory, its WAL directory, its
// tablespaces, unfinished clones, and the data from before a major upgrade. Package pgctl decides when.
//
// # How data is deleted
//
// All of these are in delete.go, unless a file is named. Unless the agent is named, the callers are
// methods of pgctl.Instance.
//
//   - [Dir.DropPartialCopy] deletes an unfinished copy, and the old files that a replacement has moved
//     away and does not keep. This is how a clone or a reinit deletes the old data directory. Rejoin,
//     Create, Settle and each step of an upgrade call it, and so does [Dir.PrepareCopy].
//   - [Dir.Discard] deletes a server that initdb has just created. The agent calls it if another
//     node has founded the cluster.
//   - [Dir.Delete] deletes the data directory of a temporary server: Remove, and Clone after an error.
//   - [Dir.DropFormer] deletes the data from before an upgrade. The agent calls it when the upgrade is
//     finished, and RestoreFormer after a rollback.
//   - [Dir.BringBackFormer] (formerdata.go) deletes the tablespaces of the new version: RestoreFormer.
//   - [Dir.DropConversion] (conversion.go) deletes what pg_upgrade has left: AbandonUpgrade.
//   - [Dir.DropKeptInside] deletes the source's old data that pg_rewind has copied: Rejoin.
//   - [Dir.SetWALAside] deletes WAL of foreign timelines after it has saved a copy: Rejoin.
//   - [Dir.MoveWAL] (clone.go) deletes pg_wal of a new copy after it has copied it to its volume: Rejoin.
//   - [DropSlots] deletes the replication slots of a backup: Renew, and Rejoin with a clone command.
//   - [Dir.DropScratch] and the result of [MakeScratch] delete the directories of trials, and saved copies of configuration files.
//
// # How data is replaced
//
// [Dir.Replace] moves the old files out and the new ones in, for Rejoin and Create.
// [Dir.ReplaceKeepingFormer], [Dir.MakeFormer] and [Dir.BringBackFormer] use it for upgrades, and [Dir.Undo]
// for a clone that does not start. [Dir.FinishClone] completes it after a crash.
//
// Two programs of PostgreSQL destroy data in place: pg_rewind (pgctl/rewind.go) and pg_resetwal
// (pgctl/systemid.go). Other packages remove only single files without data, with package disk: configuration,
// signal, lock and status files, and temporary copies of WAL files.
//
// # Invariants
//
//   - Only a record in the state directory makes a directory beside the data one that may be deleted.
//   - Old data is deleted file by file, without the foreign files that have no equal copy; see foreign.go.
//   - New files replace a server's files only when they are complete, and on the same volumes. The
//     directories themselves stay, so each may be a mount point.
//   - The state of a [Dir] is on disk, so that the next process can continue. A Dir has no lock. The
//     caller makes one change at a time, and replaces only the files of a stopped server.
package datadir
