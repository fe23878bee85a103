package nodeconfig

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/internal/companion/pgctl"
	"github.com/heliosdb/helios/server/internal/pgconfig"
)

// A plan is what a node has accepted of one revision. It is immutable.
type plan struct {
	wanted failover.PostgresConfig
	major  int // version of the PostgreSQL that has checked it
	at     time.Time

	parameters map[string]string // to write
	left       map[string]string // why the node lacks a wanted value, by name
	failure    string            // why the parameters could not be checked; the previous ones stay
	hbaErr     error             // why the rules must not be written
	incomplete bool              // another check may accept more
}

// TrialLimit limits the time for all checks of one configuration.
const TrialLimit = 20 * time.Second

func withTrialLimit(ctx context.Context) (context.Context, context.CancelFunc) {
	return context.WithTimeoutCause(ctx, TrialLimit, fmt.Errorf("not done within %v", TrialLimit))
}

// makePlan checks a configuration. The leader has done so before it stored it, but this node may have
// been away, or may have other programs or less memory than the others.
func (k *Keeper) makePlan(ctx context.Context, wanted failover.PostgresConfig) *plan {
	p := &plan{wanted: wanted, major: k.cfg.Server.Binaries().Major(), parameters: map[string]string{}, left: map[string]string{}}
	for name, value := range wanted.Parameters {
		if err := k.allows(name, value); err != nil {
			p.left[name] = err.Error()
		} else {
			p.parameters[name] = value
		}
	}
	allowed := p.parameters
	previous, own, err := k.cfg.Server.Conf().Shared()
	if err == nil && (!own || !maps.Equal(previous, allowed)) {
		err = k.choose(ctx, p, previous, own)
	}
	if err != nil {
		maps.DeleteFunc(previous, func(name, value string) bool { return k.allows(name, value) != nil })
		p.parameters, p.failure = previous, err.Error()
	}
	p.hbaErr = k.tryRules(ctx, k.allowedRules(wanted.HBA))
	p.at, p.incomplete = time.Now(), p.failure != "" || p.hbaErr != nil || !maps.Equal(p.parameters, allowed)
	return p
}

var errNotAllowed = errors.New("not in allow_parameters")

// allows returns an error unless the node accepts a parameter from the cluster.
func (k *Keeper) allows(name, value string) error {
	if err := pgconfig.CheckParameter(name, value); err != nil {
		return err
	}
	if !k.cfg.Policy.Allows(name) {
		return errNotAllowed
	}
	return nil
}

// choose reduces p.parameters to those with which the server starts. The others keep their previous
// values, if these were checked for this server.
func (k *Keeper) choose(ctx context.Context, p *plan, previous map[string]string, own bool) error {
	wanted := p.parameters
	if err := k.tryParameters(ctx, wanted); !isRejected(err) {
		return err
	}
	good := maps.Clone(previous)
	maps.DeleteFunc(good, func(name, _ string) bool { _, ok := wanted[name]; return !ok || !own })
	if err := k.tryParameters(ctx, good); err != nil {
		clear(good)
		if err := k.tryParameters(ctx, good); err != nil {
			return fmt.Errorf("the node's own configuration fails the check: %w", err)
		}
	}
	for range 2 { // a value may need one that comes later in the alphabet
		for _, name := range slices.Sorted(maps.Keys(wanted)) {
			if value, ok := good[name]; ok && value == wanted[name] {
				continue
			}
			next := maps.Clone(good)
			next[name] = wanted[name]
			switch err := k.tryParameters(ctx, next); {
			case err == nil:
				good = next
				delete(p.left, name)
			case isRejected(err):
				p.left[name] = err.Error()
			default:
				return err
			}
		}
	}
	p.parameters = good
	return nil
}

func isRejected(err error) bool {
	_, ok := errors.AsType[*pgctl.RejectedError](err)
	return ok
}

// tryParameters has PostgreSQL check parameters.
func (k *Keeper) tryParameters(ctx context.Context, parameters map[string]string) error {
	err := k.cfg.Server.Trials().TryShared(ctx, parameters)
	if isRejected(err) {
		return &pgctl.RejectedError{Reason: pgconfig.Scrub(err.Error(), parameters)}
	}
	return err
}

// tryRules has PostgreSQL check rules.
func (k *Keeper) tryRules(ctx context.Context, rules []string) error {
	if len(rules) == 0 {
		return nil
	}
	err := k.cfg.Server.Trials().TryHBA(ctx, rules)
	if !isRejected(err) {
		return err
	}
	reason := err.Error()
	for _, rule := range rules {
		reason = pgconfig.ScrubRule(reason, rule)
	}
	return &pgctl.RejectedError{Reason: reason}
}
