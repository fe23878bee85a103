package walarchive

import (
	"time"

	"github.com/heliosdb/helios/internal/companion/pgwal"
	"github.com/heliosdb/helios/wal"
)

// A backlog follows the inherited files on their way through the archiver. An inherited file is one
// that an earlier primary has written and may not have archived.
//
// That primary may have archived it after its last report. Many archive commands then fail for
// ever, and the archiver begins no other file. The exit code does not tell this from an archive that
// is down. So a file that fails is parked until another file is archived, and is then offered
// again. If it fails refusalLimit times in this way, the archive refuses this very file.
type backlog struct {
	timeline wal.Timeline // of the primary
	since    time.Time    // when the server was first seen as its primary; all times are by the server's clock
	files    map[string]*entry

	lackingSince time.Time // since when pg_wal lacks the first file that is not archived; zero if it does not
	waitingSince time.Time // since when files wait and none was archived; zero if none waits
	wokenAt      time.Time // when the archiver was last woken
	switchedAt   time.Time // when a segment was last finished for the archiver
}

// An entry is the state of an inherited file.
type entry struct {
	stage    stage
	at       time.Time // when it reached the stage
	refusals int       // how often it failed, and another file was archived afterwards
}

type stage int

const (
	fresh    stage = iota // the archiver has not got it yet
	offered               // it is marked as ready
	parked                // it has failed, and is marked as done
	finished              // it is archived, or is in the notes
)

// An action is the next thing to do with an inherited file.
type action int

const (
	leave action = iota
	offer
	park
	giveUp
)

const (
	refusalLimit = 3
	// settleTime is how long a new primary waits for the old one to report what it has archived.
	settleTime = 3 * time.Second
	// silentFailure is how long the archiver may take for a file before that counts as a failure.
	// pg_stat_archiver does not show failures that end the archiver.
	silentFailure = 30 * time.Second
	// retryPause is the time between two attempts to set a refused file aside.
	retryPause = time.Minute
)

// of returns the state of an inherited file.
func (b *backlog) of(name string) *entry {
	if b.files[name] == nil {
		b.files[name] = &entry{}
	}
	return b.files[name]
}

// has reports whether the condition holds for an inherited file.
func (b *backlog) has(condition func(*entry) bool) bool {
	for _, h := range b.files {
		if condition(h) {
			return true
		}
	}
	return false
}

func (b *backlog) isOffering() bool { return b.has(func(h *entry) bool { return h.stage == offered }) }

// needsSuccess reports whether a parked file waits until another file is archived.
func (b *backlog) needsSuccess() bool {
	return b.has(func(h *entry) bool { return h.stage == parked && h.refusals < refusalLimit })
}

// next notes what the archiver has done with an inherited file, and returns what to do with it. The
// parameter first is true if the archiver has no older inherited file.
func (b *backlog) next(name string, f pgwal.File, first bool, s *server) action {
	h := b.of(name)
	switch {
	case h.stage == finished:
	case h.stage == fresh && f.Ready:
		h.stage, h.at = offered, s.now
	case h.stage == offered && f.Done,
		h.stage == parked && s.archived.name == name: // the archiver tries a file three times, even if it is no longer ready
		h.stage = finished
	case h.stage == fresh && s.now.Sub(b.since) >= settleTime:
		return offer
	case h.stage == offered && s.failed.name == name && s.failed.at.After(h.at):
		return park
	case h.stage == offered && first && min(s.now.Sub(h.at), s.now.Sub(s.archived.at)) >= silentFailure:
		return park
	case h.stage == parked && h.refusals >= refusalLimit:
		if s.now.Sub(h.at) >= retryPause {
			return giveUp
		}
	case h.stage == parked && s.archived.at.After(h.at):
		if h.refusals++; h.refusals >= refusalLimit {
			return giveUp
		}
		return offer
	}
	return leave
}
