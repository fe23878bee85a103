package pgctl

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/heliosdb/helios/internal/companion/datadir"
	"github.com/heliosdb/helios/wal"
)

// LocalData describes the content of a data directory. It determines how the server can
// become a replica.
type LocalData struct {
	Empty         bool // the data directory is missing or empty
	SystemID      uint64
	Position      wal.Position // end of the WAL
	History       wal.History  // of Position's timeline
	CleanShutdown bool
	CanRewind     bool // see [ControlData.CanRewind]
	Broken        bool // a rewind or a copy is incomplete: the server must not be started
}

// LocalData describes the data directory of a stopped server. If a crash has interrupted the
// installation of a copy, LocalData first completes the installation.
func (i *Instance) LocalData(ctx context.Context) (LocalData, error) {
	i.control.Lock()
	defer i.control.Unlock()
	d, err := i.localData(ctx)
	return d, i.failed(err)
}

// localData is like LocalData, for callers that have locked the field control.
func (i *Instance) localData(ctx context.Context) (LocalData, error) {
	if err := i.awaitIdle(ctx); err != nil {
		return LocalData{}, err
	}
	if err := i.data.FinishClone(); err != nil {
		return LocalData{}, err
	}
	if names, err := datadir.Contents(i.cfg.Dir); err != nil || len(names) == 0 {
		return LocalData{Empty: err == nil}, err
	}
	c, err := i.ControlData(ctx)
	if err != nil {
		return LocalData{}, err
	}
	d := LocalData{SystemID: c.SystemID, CleanShutdown: c.State.Clean(), CanRewind: c.CanRewind(), Broken: i.data.IsBroken()}
	d.Position, err = i.ends.find(ctx, c)
	if err != nil {
		return d, err
	}
	d.History, err = i.reader.readHistory(d.Position.Timeline)
	return d, err
}

// Fork returns the position at which the WAL of d separates from the WAL of the timeline target,
// which has the given history. diverged is true if d has WAL beyond this position. Two timelines
// with the same ID are different if they, or ancestors of them, begin at different switch points.
func (d LocalData) Fork(target wal.Timeline, history wal.History) (fork wal.LSN, diverged bool) {
	mine := d.History
	if len(mine) == 0 && d.Position.Timeline > 1 && history.Ancestor(d.Position.Timeline, target) {
		mine = history // the server's own history file is missing
	}
	fork = commonEnd(branches(d.Position.Timeline, mine), branches(target, history))
	return fork, d.Position.LSN > fork
}

// commonEnd returns the LSN up to which two paths of timelines are the same.
func commonEnd(mine, theirs []branch) (fork wal.LSN) {
	for n := 0; n < min(len(mine), len(theirs)) && mine[n].timeline == theirs[n].timeline && mine[n].begin == theirs[n].begin; n++ {
		fork = min(mine[n].end, theirs[n].end)
		if mine[n].end != theirs[n].end {
			break
		}
	}
	return fork
}

// A branch is the part of the WAL that belongs to one timeline.
type branch struct {
	timeline   wal.Timeline
	begin, end wal.LSN // for the newest timeline, end is the greatest possible LSN
}

// branches returns the path of timelines that leads to t.
func branches(t wal.Timeline, h wal.History) []branch {
	path := []branch{{timeline: 1}}
	if len(h) == 0 {
		path[0].timeline = t // its history is unknown, or it is the first timeline
	}
	for _, s := range h {
		if s.Timeline > t {
			break
		}
		path[len(path)-1].end = s.LSN
		path = append(path, branch{timeline: s.Timeline, begin: s.LSN})
	}
	path[len(path)-1].end = ^wal.LSN(0)
	return path
}

// A Rung is a method to turn a server into a replica. Each takes longer than the one
// before it.
type Rung string

// The methods of [Instance.Rejoin].
const (
	Follow  Rung = "follow"  // start it as a replica: nothing has diverged
	Rewind  Rung = "rewind"  // use pg_rewind to undo what has diverged
	Reclone Rung = "reclone" // replace it by a new copy with pg_basebackup
)

// RejoinOptions describe the primary that a server should follow, and the permitted
// methods.
type RejoinOptions struct {
	// Source is the connection string of the primary, for pg_rewind and
	// pg_basebackup. Its role is a superuser, or one with the privileges that
	// [Instance.Check] lists. Before a rewind, Rejoin makes it complete a checkpoint on Target.
	Source string
	// Password is the password for Source. It is separate because other users can see the
	// command lines of these tools.
	Password string
	// Primary is the value of primary_conninfo.
	Primary string
	// Target is the timeline of the primary, and History its history.
	Target  wal.Timeline
	History wal.History
	// HistoryFile is the history file of Target; nil for timeline 1.
	HistoryFile []byte
	// SystemID is the system identifier of the cluster. A data directory with a different
	// one is not changed.
	SystemID uint64
	// ReplaceForeign permits a copy to replace a data directory of another cluster, or
	// one that is ahead of the cluster. The old directory is kept completely.
	ReplaceForeign bool
	// Archive is the directory for WAL that has diverged. It must be outside the data directory. By
	// default it is the subdirectory "diverged" of Config.State.
	Archive string
	// From is the first method that may be used; "" means Follow. Methods that are impossible are
	// skipped.
	From Rung
	// To is the last method that may be used; "" means Reclone.
	To Rung
	// DropOld removes the old data directory after a clone, if its diverged WAL was saved
	// or nothing has diverged. Otherwise its files are kept; see Rejoined.Kept.
	DropOld bool
	// Undo gives the server its old files back if it does not start with those of a clone.
	Undo bool
	// NoRewind is called with the reason before a clone that takes the place of a rewind. It may be nil.
	NoRewind func(why error)
	// Progress is called with a text that says what Rejoin is doing, and how far it is. It may be nil, and must be safe
	// for concurrent use.
	Progress func(text string)
	// StartLimit is how long Rejoin waits until the server accepts connections. After that, a
	// detached server continues to start, and the error is [ErrStarting]. 0 means no limit.
	StartLimit time.Duration
	// MaxRate limits the speed of pg_basebackup in kB/s; 0: no limit.
	MaxRate int
	// Command makes a copy in place of pg_basebackup; nil for none.
	Command *CloneCommand
}

// Rejoined describes how a server became a replica.
type Rejoined struct {
	Rung     Rung
	Was      LocalData
	Fork     wal.LSN
	Diverged bool
	Archived string        // directory with the WAL beyond Fork; "" if nothing was saved
	Kept     string        // the old data directory after a clone; "" if there was none or it was removed
	Prepare  time.Duration // time until the files were ready
	Start    time.Duration // time from then until the server accepted connections
	// Occupied are directories for tablespaces or WAL that a clone has left alone, because their files
	// may be another server's. The copy is in a new directory on the same volume.
	Occupied []string
	// ByCommand means that RejoinOptions.Command has made the clone.
	ByCommand bool

	undoable *datadir.Replacement // the clone, while the old files wait for the start of the server; otherwise nil
}

// Errors of Rejoin that are not from the tools.
var (
	// ErrForeignCluster means that the data directory belongs to another cluster.
	ErrForeignCluster = errors.New("the data directory belongs to another cluster")
	// ErrRungs means that none of the permitted methods is possible.
	ErrRungs = errors.New("cannot become a replica with the permitted methods")
	// ErrNoCheckpoint means that the source has not completed a checkpoint on the target
	// timeline. Without it pg_rewind may leave a broken replica.
	ErrNoCheckpoint = errors.New("the source has not completed a checkpoint on its timeline")
	// ErrBroken means that a rewind was interrupted. The server must be cloned.
	ErrBroken = errors.New("a rewind of the data directory was interrupted: the server must be cloned again")

	errCannotRewind = errors.New("cannot rewind")
)

// Rejoin makes a stopped server the replica of another one and starts it. If nothing has diverged,
// it starts the server as it is. Otherwise it saves the diverged WAL and runs pg_rewind. If
// pg_rewind is impossible, it makes a new copy. The copy replaces the data directory only when the
// copy is complete.
//
// Our settings and the configuration files in the data directory are kept, except for
// overrides in postgresql.auto.conf. Files in pg_wal that an incomplete promotion has
// left are moved to Config.State.
//
// Rejoin may be repeated after an error or a crash at any point. If the start fails, it
// does not try the next method, because a copy would rarely solve the cause.
func (i *Instance) Rejoin(ctx context.Context, opt RejoinOptions) (Rejoined, error) {
	begin := time.Now()
	done, err := i.becomeReplica(ctx, opt)
	done.Prepare = time.Since(begin)
	if err != nil {
		return done, i.failed(err)
	}
	opt.tell("")
	err = i.startReplica(ctx, opt)
	done.Start = time.Since(begin) - done.Prepare
	if done.undoable == nil {
		return done, err
	}
	i.control.Lock()
	defer i.control.Unlock()
	if err != nil && ctx.Err() == nil && !i.Running() {
		done.Kept, err = "", errors.Join(err, i.failed(errors.Join(i.data.Undo(done.undoable), i.data.SetBroken(done.Was.Broken))))
	}
	return done, errors.Join(err, i.failed(i.data.DropPartialCopy()))
}

// startReplica starts a server whose files are ready as a replica.
func (i *Instance) startReplica(ctx context.Context, opt RejoinOptions) error {
	if err := i.conf.SetStandby(ForLibpq(opt.Primary, i.Major())); err != nil {
		return err
	}
	if err := i.aimAtTarget(ctx, opt); err != nil {
		return err
	}
	if _, err := i.ClearOverrides(ctx); err != nil {
		return err
	}
	if opt.StartLimit != 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeoutCause(ctx, opt.StartLimit, fmt.Errorf("not ready within %v", opt.StartLimit))
		defer cancel()
	}
	return i.Start(ctx)
}

// becomeReplica uses the first method that is possible.
func (i *Instance) becomeReplica(ctx context.Context, opt RejoinOptions) (Rejoined, error) {
	i.control.Lock()
	defer i.control.Unlock()
	if err := i.awaitIdle(ctx); err != nil {
		return Rejoined{}, err
	}
	if err := i.conf.RestoreConfigFiles(); err != nil {
		return Rejoined{}, err
	}
	opt.tell("reading its WAL")
	was, unknown := i.localData(ctx)
	done := Rejoined{Was: was}
	if ctx.Err() != nil {
		return done, unknown
	}
	ofOtherCluster := was.SystemID != 0 && opt.SystemID != 0 && was.SystemID != opt.SystemID
	if ofOtherCluster && !opt.ReplaceForeign {
		return done, foreign(was.SystemID, opt.SystemID)
	}
	// Without complete WAL it is unknown what has diverged.
	if !was.Empty && unknown == nil {
		done.Fork, done.Diverged = was.Fork(opt.Target, opt.History)
	}
	reasons := unknown
	for _, done.Rung = range opt.methods(was, unknown == nil, done.Diverged) {
		insteadOfRewind := done.Rung == Reclone && opt.From != Reclone && !was.Empty
		if insteadOfRewind && opt.NoRewind != nil {
			opt.NoRewind(cmp.Or(reasons, was.whyNoRewind()))
		}
		err := i.prepareFiles(ctx, opt, &done)
		if !errors.Is(err, errCannotRewind) {
			return done, err
		}
		reasons = errors.Join(reasons, err)
	}
	err := fmt.Errorf("%w: from %s to %s", ErrRungs, cmp.Or(opt.From, Follow), cmp.Or(opt.To, Reclone))
	if reasons != nil {
		err = fmt.Errorf("%w: %w", err, reasons)
	}
	return done, err
}

// whyNoRewind returns the reason why pg_rewind was not tried on readable data.
func (d LocalData) whyNoRewind() error {
	if d.Broken {
		return ErrBroken
	}
	return errors.New("pg_rewind needs data checksums or wal_log_hints")
}

// foreign returns the error for a wrong system identifier.
func foreign(got, want uint64) error {
	return fmt.Errorf("%w: system identifier %d instead of %d", ErrForeignCluster, got, want)
}

// methods returns the methods that are permitted and possible.
func (o RejoinOptions) methods(was LocalData, known, diverged bool) []Rung {
	usable := !was.Empty && !was.Broken && known
	makesSense := map[Rung]bool{Follow: usable && !diverged, Rewind: usable && was.CanRewind, Reclone: true}
	all := []Rung{Follow, Rewind, Reclone}
	first, last := slices.Index(all, cmp.Or(o.From, Follow)), slices.Index(all, cmp.Or(o.To, Reclone))
	if first < 0 || last < first {
		return nil
	}
	return slices.DeleteFunc(all[first:last+1], func(r Rung) bool { return !makesSense[r] })
}

// prepareFiles prepares the files with the method done.Rung. The error is errCannotRewind if the
// next method may be tried.
func (i *Instance) prepareFiles(ctx context.Context, opt RejoinOptions, done *Rejoined) (err error) {
	if done.Rung == Follow {
		return errors.Join(i.rewinder.moveForeignFiles(opt, done.Was), i.rewinder.eraseTornRecord(ctx, *done))
	}
	source, err := querySource(ctx, opt, datadir.Major(i.cfg.Dir) == 0)
	if err != nil {
		return err
	}
	if done.Diverged && done.Archived == "" && !opt.ReplaceForeign {
		done.Archived, err = i.rewinder.archiveTail(ctx, opt, *done)
		if err != nil {
			return fmt.Errorf("the diverged WAL cannot be saved: %w", err)
		}
	}
	if done.Rung == Rewind {
		return i.rewinder.rewindFiles(ctx, opt, source, done.Was)
	}
	return i.cloner.replaceByClone(ctx, opt, source, done)
}
