package agent

import (
	"context"
)

// ensureSettings writes the required settings if those of the server differ. The commit gate is
// then in place from a promotion on. Some settings take effect only after a restart.
func (a *Agent) ensureSettings(ctx context.Context) error {
	settings, err := a.pg.Settings()
	if err != nil {
		return err
	}
	wanted := a.runningSettings()
	same := true
	for name, value := range wanted {
		now, ok := settings[name]
		same = same && ok && now == value
	}
	a.mu.Lock()
	gated := !a.process.known || a.facts.Gate == gateName // false: another source, such as ALTER SYSTEM, overrides our setting
	loaded, reloaded := a.facts.Loaded, a.process.known && !a.facts.Loaded.Equal(a.settingsLoaded)
	a.mu.Unlock()
	if same && reloaded { // an operator may have raised a setting, and our value must not be lower
		outdated, err := a.pg.Outdated()
		if err != nil {
			return err
		}
		same = !outdated
		a.mu.Lock()
		a.settingsLoaded = loaded
		a.mu.Unlock()
	}
	if a.pg.ChangedByOthers() { // the guard did so, while this process was frozen or had no lease
		same = false
	}
	if same && gated {
		return nil
	}
	if err := a.pg.Configure(wanted); err != nil {
		return err
	}
	overridden, err := a.pg.ClearOverrides(ctx)
	if err != nil {
		return err
	}
	for _, o := range overridden {
		a.log.WarnContext(ctx, "removed a setting that overrides the companion's", "name", o.Name, "value", o.Shown(), "by", o.By)
		if o.Name == "primary_slot_name" && o.Value != "" {
			a.log.WarnContext(ctx, "the replica no longer uses its replication slot: drop it, because it retains WAL until the disk is full", "slot", o.Value)
		}
	}
	return a.pg.Reload(ctx)
}
