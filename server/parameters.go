package server

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/server/api"
	"github.com/heliosdb/helios/server/internal/membership"
	"github.com/heliosdb/helios/server/internal/nodeconfig"
	"github.com/heliosdb/helios/server/internal/peer"
	"github.com/heliosdb/helios/server/internal/pgconfig"
)

// A configurer carries out the orders and queries about the parameters and the rules of pg_hba.conf
// that the cluster stores.
type configurer struct {
	s         *Server
	surveying chan struct{} // holds one element while a query asks the nodes
}

func newConfigurer(s *Server) *configurer {
	return &configurer{s: s, surveying: make(chan struct{}, 1)}
}

// Parameters implements [api.Configured].
func (s *Server) Parameters(ctx context.Context) (*api.Parameters, error) {
	stored, views, err := s.configurer.survey(ctx)
	if err != nil {
		return nil, err
	}
	return describeParameters(stored, views), nil
}

// HBA implements [api.Configured].
func (s *Server) HBA(ctx context.Context) (*api.HBA, error) {
	stored, views, err := s.configurer.survey(ctx)
	if err != nil {
		return nil, err
	}
	return describeHBA(stored, views), nil
}

// register adds the calls that other companions make.
func (c *configurer) register(peers *http.ServeMux) {
	peers.HandleFunc("POST "+peer.PathTryConfig, handle(c.tryHere))
	peers.HandleFunc("POST "+peer.PathInspectConfig, handleKeyed(c.s, c.handleInspect))
	peers.HandleFunc("POST "+peer.PathWrittenConfig, handleKeyed(c.s, c.handleWritten))
}

// keeper returns the keeper of this companion's node.
func (c *configurer) keeper() (*nodeconfig.Keeper, error) {
	if k := c.s.node.PostgresConfig(); k != nil {
		return k, nil
	}
	return nil, &api.Error{Code: peer.CodeWitness, Message: errWitness}
}

func (c *configurer) tryHere(ctx context.Context, change nodeconfig.Change) (nodeconfig.Verdict, error) {
	k, err := c.keeper()
	if err != nil {
		return nodeconfig.Verdict{}, err
	}
	return k.Try(ctx, change, c.s.node.HasData()), nil
}

func (c *configurer) inspectHere(ctx context.Context, revision uint64) (nodeconfig.View, error) {
	k, err := c.keeper()
	if err != nil {
		return nodeconfig.View{}, err
	}
	return k.Inspect(ctx, revision), nil
}

func (c *configurer) writtenHere(context.Context, empty) (failover.PostgresConfig, error) {
	k, err := c.keeper()
	if err != nil {
		return failover.PostgresConfig{}, err
	}
	return k.Written()
}

var errAway = errors.New("its companion does not answer")

// askKeepers makes a call about the configuration to the given members. It does not wait for the whole
// budget if a companion is away: the error of that node is errAway.
func askKeepers[In, Out any](ctx context.Context, s *Server, members []failover.Member, budget time.Duration, path string, in In,
	here func(context.Context, In) (Out, error),
) []nodeAnswer[Out] {
	ctx, cancel := context.WithTimeoutCause(ctx, budget, fmt.Errorf("no answer within %v", budget))
	defer cancel()
	return askNodes(members, func(m failover.Member) (out Out, err error) {
		if m.Name != s.cfg.Self.Name && !s.peers.AnswersAs(ctx, m, peer.CallBudget) {
			return out, errAway
		}
		if out, err = callNode(ctx, s, budget, m.Name, path, in, here); errors.Is(err, &api.Error{Code: peer.CodeOlder}) {
			err = errors.New("its companion is of an earlier release")
		}
		return out, err
	})
}

// surveyBudget limits the time for the nodes' answers to a query. Clients wait 5 s by default.
const surveyBudget = 3500 * time.Millisecond

// survey returns the stored configuration and that of each node. Queries need no credentials by
// default, so only one at a time reaches the servers.
func (c *configurer) survey(ctx context.Context) (failover.PostgresConfig, []nodeAnswer[nodeconfig.View], error) {
	select {
	case c.surveying <- struct{}{}:
		defer func() { <-c.surveying }()
	case <-ctx.Done():
		return failover.PostgresConfig{}, nil, context.Cause(ctx)
	}
	state := c.s.log.State()
	if state.Epoch == 0 {
		return failover.PostgresConfig{}, nil, &api.Error{Code: api.CodeNotYet, Message: "this companion does not know the state of the cluster yet"}
	}
	stored, err := c.base(ctx, state)
	if err != nil {
		stored = state.PostgresConfig // the answer names the primary as unknown
	}
	return stored, askKeepers(ctx, c.s, state.Members, surveyBudget, peer.PathInspectConfig, 0, c.inspectHere), nil
}

// base returns the configuration that an order changes. Until the cluster has stored one, this is
// what the primary has in its files, so that the first order does not drop the values of a restored backup.
func (c *configurer) base(ctx context.Context, state *failover.State) (failover.PostgresConfig, error) {
	if state.PostgresConfig.Revision > 0 {
		return state.PostgresConfig, nil
	}
	primary, _ := state.Member(state.Primary)
	a := askKeepers(ctx, c.s, []failover.Member{primary}, peer.CallBudget, peer.PathWrittenConfig, empty{}, c.writtenHere)[0]
	switch {
	case errors.Is(a.err, &api.Error{Code: api.CodeForbidden}):
		return a.out, refused("", "%v", a.err)
	case a.err != nil:
		return a.out, refused("try again when the cluster has a primary", "the configuration of the primary %s cannot be read: %v", a.node, a.err)
	}
	return a.out, nil
}

// A configChange is an order that the nodes have accepted.
type configChange struct {
	from, to        failover.PostgresConfig
	checked, absent []string // nodes
}

func (c configChange) isEmpty() bool {
	return maps.Equal(c.from.Parameters, c.to.Parameters) && slices.Equal(c.from.HBA, c.to.HBA)
}

// check has all nodes check an order; only the leader can.
func (c *configurer) check(ctx context.Context, o api.Order) (change configChange, err error) {
	if err := c.s.requireFormat(ctx, failover.FormatOperations, "helios "+o.Name()); err != nil {
		return change, err
	}
	state := c.s.log.State()
	change.from, err = c.base(ctx, state)
	if err != nil {
		return change, err
	}
	change.to, err = patchConfig(change.from, o)
	if err != nil {
		return change, &api.Error{Code: api.CodeBadRequest, Message: err.Error()}
	}
	if change.isEmpty() {
		return change, nil
	}
	call := nodeconfig.Change{From: state.PostgresConfig, To: change.to}
	for _, a := range askKeepers(ctx, c.s, state.Members, nodeconfig.TrialLimit+peer.CallBudget, peer.PathTryConfig, call, c.tryHere) {
		switch {
		case errors.Is(a.err, errAway) || a.out.Unchecked:
			change.absent = append(change.absent, a.node)
		case a.err != nil:
			return change, refused("repeat the order", "nothing was changed, because %s could not check it: %v", a.node, a.err)
		case a.out.Refusal != "":
			return change, refused(a.out.Hint, "nothing was changed, because %s refuses: %s", a.node, a.out.Refusal)
		default:
			change.checked = append(change.checked, a.node)
		}
	}
	if len(change.checked) == 0 {
		return change, refused("start a companion that has data", "nothing was changed, because no PostgreSQL can check it")
	}
	return change, nil
}

// patchConfig returns the next revision of a configuration.
func patchConfig(from failover.PostgresConfig, o api.Order) (to failover.PostgresConfig, err error) {
	to = from
	to.Revision++
	if p := o.Parameters; p != nil {
		to.Parameters, err = pgconfig.ChangeParameters(from.Parameters, p.Set, p.Reset)
	} else {
		to.HBA, err = pgconfig.ChangeRules(from.HBA, o.HBA.Add, o.HBA.Remove, o.HBA.First)
	}
	return to, err
}

// order stores a change, and waits until the running servers have read it.
func (c *configurer) order(ctx context.Context, o api.Order) error {
	if err := c.store(ctx, o); err != nil {
		return err
	}
	state := c.s.log.State()
	// The change is stored in any case. A query shows the nodes that lack it.
	askKeepers(ctx, c.s, state.Members, nodeconfig.AwaitLimit+peer.CallBudget, peer.PathInspectConfig, state.PostgresConfig.Revision, c.inspectHere)
	return nil
}

func (c *configurer) store(ctx context.Context, o api.Order) error {
	unlock, err := c.s.members.LockChanges(ctx)
	if err != nil {
		return err
	}
	defer unlock()
	term := c.s.log.Term()
	change, err := c.check(ctx, o)
	switch {
	case err != nil || change.isEmpty():
		return err
	case c.s.log.Term() != term: // another leader may have stored a change, which this one would undo
		return c.s.conductor.notLeader()
	}
	if err := c.s.propose(ctx, failover.Command{PostgresConfig: &change.to}); err != nil {
		return err
	}
	c.s.logger.InfoContext(ctx, "changed the configuration of PostgreSQL", "revision", change.to.Revision, "by", o.By, "changes", strings.Join(change.steps(), "; "))
	return nil
}

// plan returns the steps of an order. The nodes check it as they do for the order itself.
func (c *configurer) plan(ctx context.Context, o api.Order) ([]string, error) {
	change, err := c.check(ctx, o)
	if err != nil || change.isEmpty() {
		return nil, err
	}
	steps := append(change.steps(), "reload PostgreSQL on "+strings.Join(change.checked, ", ")+", where the change has passed the check")
	if len(change.absent) > 0 {
		steps = append(steps, "check and apply the change on "+strings.Join(change.absent, ", ")+" when PostgreSQL runs there")
	}
	return steps, nil
}

// steps describes a change without its hidden values.
func (c configChange) steps() []string {
	var steps []string
	for _, name := range slices.Sorted(maps.Keys(c.from.Parameters)) {
		if _, ok := c.to.Parameters[name]; !ok {
			steps = append(steps, "reset "+name)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(c.to.Parameters)) {
		if old, ok := c.from.Parameters[name]; !ok || old != c.to.Parameters[name] {
			steps = append(steps, fmt.Sprintf("set %s to '%s'", name, pgconfig.Shown(name, c.to.Parameters[name])))
		}
	}
	for _, rule := range c.from.HBA {
		if !slices.Contains(c.to.HBA, rule) {
			steps = append(steps, "remove the rule "+pgconfig.ShownRule(rule))
		}
	}
	for i, rule := range c.to.HBA {
		if old := slices.Index(c.from.HBA, rule); old < 0 || (old > i && len(c.to.HBA) >= len(c.from.HBA)) {
			steps = append(steps, fmt.Sprintf("make rule %d: %s", i+1, pgconfig.ShownRule(rule)))
		}
	}
	return steps
}

// checkNewcomer refuses a new member whose release would lose the stored configuration. It also refuses
// one that would lack the rules: that server could admit other clients than the cluster does.
func (c *configurer) checkNewcomer(ctx context.Context, m failover.Member) error {
	state := c.s.log.State()
	if _, known := state.Member(m.Name); known || state.PostgresConfig.Revision == 0 {
		return nil
	}
	switch a := c.s.members.Ask(ctx, m.Companion, membership.Hello{}); {
	case a.Err != nil && !a.IsOlder():
		return a.Err
	case a.Format < failover.FormatOperations:
		return &api.Error{Code: peer.CodeTaken, Message: "the cluster stores parameters for PostgreSQL, which the release of " + m.Name + " does not know", Hint: "upgrade helios on " + m.Name}
	case len(state.PostgresConfig.HBA) > 0 && !m.Witness && !a.AllowHBA:
		return &api.Error{Code: peer.CodeTaken, Message: "the cluster stores rules for pg_hba.conf: to join, " + m.Name + " needs allow_hba = on and a current release of helios"}
	}
	return nil
}

// hasConfigEffect reports whether a state shows the result of an order.
func hasConfigEffect(now *failover.State, o api.Order) bool {
	next, err := patchConfig(now.PostgresConfig, o)
	return err != nil || configChange{from: now.PostgresConfig, to: next}.isEmpty()
}
