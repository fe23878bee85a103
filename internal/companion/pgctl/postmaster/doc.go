// Package postmaster starts, finds, watches and signals the processes of a PostgreSQL server and of
// its tools. It also reads postmaster.pid and frees shared memory. Only pgctl imports it.
//
// The end of the postmaster is reported by the kernel and never concluded from its
// process ID. kill(pid, 0) still succeeds for a process that has died but was not reaped,
// and for another process that got the same ID.
//
// A process is signalled only if it certainly belongs to the server in the directory.
package postmaster
