package pgconf

import (
	"context"
	"strconv"

	"github.com/heliosdb/helios/wal"
)

// TimelineSetting says which timeline a replica follows.
const TimelineSetting = "recovery_target_timeline"

// SetStandby makes the server a replica of the one at primaryConninfo from its next start
// on. If it already is a replica, it changes to the new primary after pgctl.Instance.Reload.
func (f *Files) SetStandby(primaryConninfo string) error {
	set := map[string]string{"primary_conninfo": primaryConninfo}
	if f.PinnedTimeline() == 0 {
		set[TimelineSetting] = "latest"
	}
	if err := f.Configure(set); err != nil {
		return err
	}
	return f.failed(f.writeData("standby.signal", ""))
}

// PinnedTimeline returns the timeline that the replica does not leave until it is started again; 0 if
// it follows every new one.
func (f *Files) PinnedTimeline() wal.Timeline {
	settings, _ := f.Settings()                                  // without settings there is no such timeline
	t, _ := strconv.ParseUint(settings[TimelineSetting], 10, 32) // 0 for "latest"
	return wal.Timeline(t)
}

// StartsDelayed reports whether the configuration files set recovery_min_apply_delay. The server need not run.
func (f *Files) StartsDelayed(ctx context.Context) (bool, error) {
	value, err := f.Configured(ctx, "recovery_min_apply_delay")
	return err == nil && value != "0", f.failed(err)
}
