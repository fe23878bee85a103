package agent

import "time"

const (
	// smartPatience is how long a shutdown may wait for clients to disconnect. The server admits no session meanwhile.
	smartPatience = 10 * time.Second
	// stallPatience is how long a fast shutdown may make no progress before the agent ends what it waits for.
	stallPatience = 3 * time.Second
	// abortPatience is that time before an immediate shutdown.
	abortPatience = 30 * time.Second
	// leastWork is how many bytes a process must read or write between two looks to count as working. A signal costs it a few.
	leastWork = 4096
)

// A shutdownView is one look at a server that shuts down.
type shutdownView struct {
	bytes        map[int]uint64 // read and written by each process that the shutdown waits for
	awaitsDisk   bool           // one of these processes waits for its disk
	waiting      bool           // a process waits for a synchronous standby
	otherClients bool           // there is a backend or walsender that does not
	checkpointed bool           // the last checkpoint is written
}

// A shutdownStep is a remedy for a shutdown that does not end.
type shutdownStep string

// The remedies, from the mildest on. All but the last leave the shutdown clean.
const (
	shutdownWait    shutdownStep = ""
	shutdownHurry   shutdownStep = "fast shutdown"
	shutdownClients shutdownStep = "end the sessions and walsenders"
	shutdownRelease shutdownStep = "release the sessions that wait for the commit gate"
	shutdownFinish  shutdownStep = "end the processes that remain after the last checkpoint"
	shutdownAbort   shutdownStep = "immediate shutdown"
)

// A shutdownWatch chooses the remedies for one shutdown. It does no I/O.
type shutdownWatch struct {
	began, movedAt time.Duration
	bytes          map[int]uint64 // of the last look

	hurried, signalled, released bool // the remedies so far
}

// next returns the remedy that is due. The caller carries it out before the next call.
func (w *shutdownWatch) next(v shutdownView, now time.Duration) shutdownStep {
	if w.moved(v) {
		w.movedAt = now
	}
	w.bytes = v.bytes
	switch stalled := now - w.movedAt; {
	case now-w.began < smartPatience:
		return shutdownWait
	case !w.hurried:
		w.hurried, w.movedAt = true, now
		return shutdownHurry
	case stalled < stallPatience:
		return shutdownWait
	case v.checkpointed:
		return shutdownFinish
	case stalled >= abortPatience:
		return shutdownAbort
	// SIGTERM ends the wait of a commit that has a client (SyncRepWaitForLSN in syncrep.c). So a process that
	// waits after that signal is exiting, and the release acknowledges nothing.
	case w.signalled && v.waiting && !v.otherClients && !w.released:
		w.released = true
		return shutdownRelease
	}
	w.signalled = true
	return shutdownClients
}

// moved reports whether the shutdown has made progress since the last look.
func (w *shutdownWatch) moved(v shutdownView) bool {
	for pid, before := range w.bytes {
		if now, exists := v.bytes[pid]; !exists || now >= before+leastWork {
			return true
		}
	}
	return v.awaitsDisk
}
