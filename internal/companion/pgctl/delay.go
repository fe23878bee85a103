package pgctl

import "context"

// Unconfigure removes a setting that was given to [Instance.Configure], so that the server's own
// configuration applies again. It reports whether there was such a setting.
func (i *Instance) Unconfigure(name string) (bool, error) {
	i.mu.Lock()
	defer i.mu.Unlock()
	if err := i.loadSettingsLocked(); err != nil {
		return false, i.failed(err)
	}
	if _, ok := i.settings[name]; !ok {
		return false, nil
	}
	delete(i.settings, name)
	return true, i.failed(i.writeSettingsLocked())
}

// StartsDelayed reports whether the configuration files set recovery_min_apply_delay. The server need not run.
func (i *Instance) StartsDelayed(ctx context.Context) (bool, error) {
	value, err := i.configured(ctx, "recovery_min_apply_delay")
	return err == nil && value != "0", i.failed(err)
}
