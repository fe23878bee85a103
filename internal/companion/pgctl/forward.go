package pgctl

import (
	"context"
	"io"
	"time"

	"github.com/heliosdb/helios/internal/companion/pgconf"
	"github.com/heliosdb/helios/internal/companion/pgwal"
	"github.com/heliosdb/helios/wal"
)

// WALFile is [pgwal.File].
type WALFile = pgwal.File

// SharedFile is [pgconf.SharedFile].
const SharedFile = pgconf.SharedFile

// FollowsPrimary calls [pgconf.FollowsPrimary].
func FollowsPrimary(name string) bool { return pgconf.FollowsPrimary(name) }

// FinishArchiving forwards to [Instance.WAL].
func (i *Instance) FinishArchiving(ctx context.Context) error { return i.pgWAL.FinishArchiving(ctx) }

// WALDir forwards to [Instance.WAL].
func (i *Instance) WALDir() string { return i.pgWAL.Path() }

// WALFiles forwards to [Instance.WAL].
func (i *Instance) WALFiles() (map[string]pgwal.File, error) { return i.pgWAL.Files() }

// HasUnarchived forwards to [Instance.WAL].
func (i *Instance) HasUnarchived() bool { return i.pgWAL.HasUnarchived() }

// MarkReady forwards to [Instance.WAL].
func (i *Instance) MarkReady(name string) error { return i.pgWAL.SetReady(name) }

// MarkUnmarked forwards to [Instance.WAL].
func (i *Instance) MarkUnmarked(name string, ready bool) error {
	return i.pgWAL.SetFirstStatus(name, ready)
}

// Withhold forwards to [Instance.WAL].
func (i *Instance) Withhold(name string) (bool, error) { return i.pgWAL.Withhold(name) }

// AddWAL forwards to [Instance.WAL].
func (i *Instance) AddWAL(name string, content io.Reader) error { return i.pgWAL.Add(name, content) }

// ArchiveDir forwards to [Instance.WAL].
func (i *Instance) ArchiveDir() string { return i.pgWAL.ArchiveDir() }

// WriteArchiveDir forwards to [Instance.WAL].
func (i *Instance) WriteArchiveDir(name string, content io.Reader) error {
	return i.pgWAL.WriteArchiveDir(name, content)
}

// InArchive forwards to [Instance.WAL].
func (i *Instance) InArchive(ctx context.Context, restoreCommand, name string) (bool, error) {
	return i.pgWAL.InArchive(ctx, restoreCommand, name)
}

// ReplaceOwnSettings forwards to [Instance.Conf].
func (i *Instance) ReplaceOwnSettings(own func() map[string]string) error {
	return i.conf.ReplaceOwnSettings(own)
}

// Elsewhere forwards to [Instance.Conf].
func (i *Instance) Elsewhere(name string) (string, error) { return i.conf.Elsewhere(name) }

// Unconfigure forwards to [Instance.Conf].
func (i *Instance) Unconfigure(name string) (bool, error) { return i.conf.Unconfigure(name) }

// StartsDelayed forwards to [Instance.Conf].
func (i *Instance) StartsDelayed(ctx context.Context) (bool, error) { return i.conf.StartsDelayed(ctx) }

// Former forwards to [Instance.Data].
func (i *Instance) Former() string { return i.data.Former() }

// DropFormer forwards to [Instance.Data].
func (i *Instance) DropFormer() error { return i.data.DropFormer() }

// CheckStart forwards to [Instance.Trials].
func (i *Instance) CheckStart(ctx context.Context) error { return i.trials.CheckStart(ctx) }

// Overridden forwards to [Instance.Conf].
func (i *Instance) Overridden() ([]pgconf.Override, error) { return i.conf.Overridden() }

// Tidy forwards to [Instance.Data].
func (i *Instance) Tidy() error { return i.data.Tidy() }

// Settings forwards to [Instance.Conf].
func (i *Instance) Settings() (map[string]string, error) { return i.conf.Settings() }

// Outdated forwards to [Instance.Conf].
func (i *Instance) Outdated() (bool, error) { return i.conf.Outdated() }

// ChangedByOthers forwards to [Instance.Conf].
func (i *Instance) ChangedByOthers() bool { return i.conf.ChangedByOthers() }

// Shared forwards to [Instance.Conf].
func (i *Instance) Shared() (parameters map[string]string, own bool, err error) {
	return i.conf.Shared()
}

// WriteShared forwards to [Instance.Conf].
func (i *Instance) WriteShared(parameters map[string]string) (changed bool, err error) {
	return i.conf.WriteShared(parameters)
}

// ReadHBA forwards to [Instance.Conf].
func (i *Instance) ReadHBA() (text string, changed time.Time, err error) { return i.conf.ReadHBA() }

// WriteHBA forwards to [Instance.Conf].
func (i *Instance) WriteHBA(text string) error { return i.conf.WriteHBA(text) }

// PinnedTimeline forwards to [Instance.Conf].
func (i *Instance) PinnedTimeline() wal.Timeline { return i.conf.PinnedTimeline() }

// SkipTimelines forwards to [Instance.WAL].
func (i *Instance) SkipTimelines(own, last wal.Timeline, skipped wal.Switch) error {
	return i.pgWAL.SkipTimelines(own, last, skipped)
}

// TryShared forwards to [Instance.Trials].
func (i *Instance) TryShared(ctx context.Context, parameters map[string]string) error {
	return i.trials.TryShared(ctx, parameters)
}

// TryHBA forwards to [Instance.Trials].
func (i *Instance) TryHBA(ctx context.Context, rules []string) error {
	return i.trials.TryHBA(ctx, rules)
}

// CheckUnused forwards to [Instance.Data].
func (i *Instance) CheckUnused() error { return i.data.CheckUnused() }

// KeepOriginal forwards to [Instance.Conf].
func (i *Instance) KeepOriginal() (noted bool, err error) { return i.conf.KeepOriginal() }
