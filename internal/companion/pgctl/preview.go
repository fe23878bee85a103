package pgctl

import (
	"context"
	"maps"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/heliosdb/helios/internal/companion/pgconf"
)

// A Change is a setting that would get another value; see [Instance.Preview].
type Change struct {
	Name    string
	Now     string // the value in effect; if the server is stopped, the configured value, or "" for the default
	Then    string
	Restart bool // true: the new value takes effect at the next start
}

// Preview returns what Configure and ClearOverrides would change with these settings. It changes
// neither the server nor the Instance.
func (i *Instance) Preview(ctx context.Context, settings map[string]string) ([]Change, error) {
	now, then, err := i.conf.Planned(settings)
	if err != nil {
		return nil, i.failed(err)
	}
	restart := map[string]bool{}
	if i.Running() {
		if now, restart, err = i.effective(ctx, slices.Collect(maps.Keys(then))); err != nil {
			return nil, i.failed(err)
		}
	}
	var found []Change
	for _, name := range slices.Sorted(maps.Keys(then)) {
		if now[name] != then[name] {
			found = append(found, Change{Name: name, Now: now[name], Then: then[name], Restart: restart[name]})
		}
	}
	removed, err := i.conf.Overridden()
	if err != nil {
		return nil, err
	}
	for _, o := range removed {
		if _, changes := then[o.Name]; !changes && o.By == pgconf.AutoConf {
			found = append(found, Change{Name: o.Name, Now: o.Shown(), Then: managed[o.Name]})
		}
	}
	slices.SortFunc(found, func(a, b Change) int { return strings.Compare(a.Name, b.Name) })
	return found, nil
}

// managed describes the values of settings that depend on the state of the cluster.
var managed = map[string]string{"primary_conninfo": "(the companions)"}

// effective returns the values in effect of some settings, and which of them need a restart.
func (i *Instance) effective(ctx context.Context, names []string) (values map[string]string, restart map[string]bool, err error) {
	conn, err := i.Connect(ctx)
	if err != nil {
		return nil, nil, err
	}
	defer conn.Close(ctx) //nolint:errcheck // all answers have arrived
	rows, err := conn.Query(ctx, "SELECT name, current_setting(name), context = 'postmaster' FROM pg_settings WHERE name = ANY($1)", names)
	if err != nil {
		return nil, nil, err
	}
	values, restart = map[string]string{}, map[string]bool{}
	var name, value string
	var needed bool
	_, err = pgx.ForEachRow(rows, []any{&name, &value, &needed}, func() error {
		values[name], restart[name] = value, needed
		return nil
	})
	return values, restart, err
}
