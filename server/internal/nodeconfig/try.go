package nodeconfig

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/server/internal/pgconfig"
)

// A Change is a configuration that the leader is about to store.
type Change struct {
	From, To failover.PostgresConfig
}

// A Verdict is a node's answer to a [Change]. The zero Verdict accepts it.
type Verdict struct {
	Refusal, Hint string
	Unchecked     bool // the node has no data, so its PostgreSQL has checked nothing
}

// Try checks a change against the node's policy and with its PostgreSQL, and changes nothing. Values
// that the node already lacks do not count against a change of others.
func (k *Keeper) Try(ctx context.Context, c Change, hasData bool) Verdict {
	ctx, cancel := withTrialLimit(ctx)
	defer cancel()
	parameters, v := k.acceptable(c)
	if v.Refusal != "" {
		return v
	}
	adds := slices.ContainsFunc(c.To.HBA, func(rule string) bool { return !slices.Contains(c.From.HBA, rule) })
	reorders := len(c.To.HBA) >= len(c.From.HBA) && !slices.Equal(c.From.HBA, c.To.HBA)
	switch {
	case (adds || reorders) && !k.cfg.Policy.HBA:
		return Verdict{Refusal: "its configuration does not allow rules for pg_hba.conf", Hint: "set allow_hba = on in helios.conf of every node, and restart the companions"}
	case !hasData:
		return Verdict{Unchecked: true}
	case !maps.Equal(c.From.Parameters, c.To.Parameters):
		if err := k.tryParameters(ctx, parameters); err != nil {
			return Verdict{Refusal: err.Error()}
		}
	}
	if adds {
		return Verdict{Refusal: textOf(k.tryFile(ctx, c.To.HBA))}
	}
	return Verdict{}
}

// acceptable returns the parameters that the node would write after a change, or refuses the change.
func (k *Keeper) acceptable(c Change) (map[string]string, Verdict) {
	k.mu.Lock()
	p := k.plan
	k.mu.Unlock()
	parameters := map[string]string{}
	for _, name := range slices.Sorted(maps.Keys(c.To.Parameters)) {
		value := c.To.Parameters[name]
		old, stored := c.From.Parameters[name]
		err := k.allows(name, value)
		switch unchanged := stored && old == value; {
		case unchanged && (err != nil || (p != nil && p.left[name] != "")):
		case err == nil:
			parameters[name] = value
		case pgconfig.Suggest(name) != "":
			return nil, notAllowed(name, "did you mean "+pgconfig.Suggest(name)+"? Otherwise ")
		default:
			return nil, notAllowed(name, "")
		}
	}
	return parameters, Verdict{}
}

func notAllowed(name, guess string) Verdict {
	return Verdict{
		Refusal: fmt.Sprintf("%s is unknown, or needs the consent of the node", name),
		Hint:    fmt.Sprintf("%sadd %s to allow_parameters in helios.conf of every node, and restart the companions", guess, name),
	}
}

// tryFile checks rules with PostgreSQL, and in their place in the node's pg_hba.conf.
func (k *Keeper) tryFile(ctx context.Context, rules []string) error {
	for _, rule := range rules { // the caller may be no leader, and PostgreSQL would read any file that a rule includes
		if _, err := pgconfig.ParseRule(rule); err != nil {
			return err
		}
	}
	if err := k.tryRules(ctx, rules); err != nil {
		return err
	}
	text, _, err := k.cfg.Server.Conf().ReadHBA()
	if err != nil {
		return err
	}
	file, err := pgconfig.ParseHBAFile(text, k.cfg.Superuser, k.cfg.Role)
	if err != nil {
		return err
	}
	file.Rules = rules
	return file.CheckLogins(k.logins())
}

// Written returns the parameters and rules in the node's files. A server that was restored from a
// backup, or taken over from another cluster, may have some although its cluster has stored none.
func (k *Keeper) Written() (failover.PostgresConfig, error) {
	parameters, _, err := k.cfg.Server.Conf().Shared()
	if err != nil {
		return failover.PostgresConfig{}, err
	}
	text, _, err := k.cfg.Server.Conf().ReadHBA()
	if err != nil {
		return failover.PostgresConfig{}, err
	}
	file, err := pgconfig.ParseHBAFile(text, k.cfg.Superuser, k.cfg.Role)
	return failover.PostgresConfig{Parameters: parameters, HBA: file.Rules}, err
}
