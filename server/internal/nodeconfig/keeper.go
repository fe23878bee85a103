package nodeconfig

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/internal/companion/pgctl"
	"github.com/heliosdb/helios/internal/wait"
	"github.com/heliosdb/helios/server/internal/pgconfig"
	"github.com/heliosdb/helios/topology"
)

// A Config describes the node of a [Keeper].
type Config struct {
	Server    *pgctl.Instance
	Policy    pgconfig.Policy
	Superuser string
	Role      string // with which other nodes log in by certificate; "" if they log in as Superuser

	// Wanted returns the configuration in the log. current is false while the log is behind, for example
	// while the companion applies old entries again after its start.
	Wanted func() (wanted failover.PostgresConfig, current bool)
	// Wake requests a call of Apply. It must not block.
	Wake func()
	Log  *slog.Logger
}

// A Keeper keeps the files of one server in line with the cluster. Its methods are safe for concurrent
// use, but the caller of Apply must keep other actions away from the server.
type Keeper struct {
	cfg     Config
	replan  chan struct{} // an element requests a new plan
	working sync.Mutex    // held while a plan is made

	mu       sync.Mutex
	plan     *plan     // the newest one; nil before the first
	applied  *plan     // the last one that was written
	lookedAt time.Time // when the files were last compared with applied
	unloaded bool      // the server has not read the changed files
	failure  string    // why the last attempt to write or load the files failed
	hbaFault string    // why pg_hba.conf lacks the rules of applied
}

// New returns a Keeper that is not running yet.
func New(cfg Config) *Keeper { return &Keeper{cfg: cfg, replan: make(chan struct{}, 1)} }

// Run makes plans for a running server until ctx ends. A plan takes trials of PostgreSQL, and a
// failover must not wait for them in Apply.
func (k *Keeper) Run(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-k.replan:
		}
		if k.updatePlan(ctx) {
			k.cfg.Wake()
		}
	}
}

// retryInterval is the time after which a node checks again what it could not accept.
const retryInterval = 10 * time.Second

// outdated returns the wanted configuration, and whether it needs a new plan.
func (k *Keeper) outdated() (failover.PostgresConfig, bool) {
	wanted, current := k.cfg.Wanted()
	k.mu.Lock()
	defer k.mu.Unlock()
	p := k.plan
	switch {
	case !current || wanted.Revision == 0:
		return wanted, false
	case p == nil:
		return wanted, true
	}
	changed := p.wanted.Revision != wanted.Revision || p.major != k.cfg.Server.Binaries().Major()
	retry := p.incomplete && time.Since(p.at) > retryInterval
	return wanted, changed || retry
}

// updatePlan makes a new plan if one is needed, and reports whether it did.
func (k *Keeper) updatePlan(ctx context.Context) bool {
	k.working.Lock()
	defer k.working.Unlock()
	wanted, needed := k.outdated()
	if !needed {
		return false
	}
	ctx, cancel := withTrialLimit(ctx)
	defer cancel()
	p := k.makePlan(ctx, wanted)
	k.mu.Lock()
	defer k.mu.Unlock()
	k.plan = p
	return true
}

// logPatience is how long a start waits for the log to catch up, so that the server needs no second start.
const logPatience = time.Second

// BeforeStart writes the files of a server that is about to start. The start continues after a failure.
func (k *Keeper) BeforeStart(ctx context.Context) {
	patient, cancel := context.WithTimeout(ctx, logPatience)
	defer cancel()
	_ = wait.Until(patient, 10*time.Millisecond, func() (bool, error) { // otherwise the files stay as they are
		_, current := k.cfg.Wanted()
		return current, nil
	})
	k.updatePlan(context.WithoutCancel(ctx)) // ctx limits only the wait for the server
	k.write(ctx, true)
	k.mu.Lock()
	planned := k.plan != nil
	k.mu.Unlock()
	if !planned {
		if err := k.dropUnallowed(); err != nil {
			k.cfg.Log.WarnContext(ctx, "a step failed and will be repeated", "step", "parameters", "error", err)
		}
	}
}

// dropUnallowed removes from the files what the node does not allow. A clone may have copied it from
// another node before the log has arrived here.
func (k *Keeper) dropUnallowed() error {
	parameters, _, err := k.cfg.Server.Conf().Shared()
	all := len(parameters)
	maps.DeleteFunc(parameters, func(name, value string) bool { return k.allows(name, value) != nil })
	if err == nil && len(parameters) < all {
		_, err = k.cfg.Server.Conf().WriteShared(parameters)
	}
	if err == nil && !k.cfg.Policy.HBA {
		_, _ = k.writeRules(&plan{hbaErr: errNoPlan}, false) // the server reports a file that cannot be read
	}
	return err
}

// Apply writes the newest plan, and makes a running server read it. It is cheap if nothing has changed.
func (k *Keeper) Apply(ctx context.Context) {
	if k.cfg.Server.Status() != "ready" {
		return
	}
	if _, needed := k.outdated(); needed {
		select {
		case k.replan <- struct{}{}:
		default:
		}
	}
	k.write(ctx, false)
}

// lookInterval is the time between two comparisons of the files with a plan that is already written.
const lookInterval = time.Second

// write writes the newest plan where the files differ from it.
func (k *Keeper) write(ctx context.Context, starting bool) {
	k.mu.Lock()
	p, unloaded := k.plan, k.unloaded
	routine := !starting && k.applied != nil && p.wanted.Revision == k.applied.wanted.Revision
	skip := p == nil || (routine && p == k.applied && time.Since(k.lookedAt) < lookInterval)
	k.mu.Unlock()
	if skip {
		return
	}
	parameters, err := k.cfg.Server.Conf().WriteShared(p.parameters)
	rules, hbaErr := k.writeRules(p, routine)
	if parameters || rules {
		k.cfg.Log.InfoContext(ctx, "wrote the configuration of the cluster for PostgreSQL", "revision", p.wanted.Revision, "parameters", parameters, "hba", rules)
	}
	unloaded = !starting && (unloaded || parameters || rules)
	if unloaded {
		loadErr := k.cfg.Server.Reload(ctx)
		// After an error in the node's own files, the operator reloads.
		unloaded, err = loadErr != nil && !errors.Is(loadErr, pgctl.ErrConfigFile), cmp.Or(err, loadErr)
	}
	before := k.Problems()
	k.mu.Lock()
	k.applied, k.lookedAt, k.unloaded = p, time.Now(), unloaded
	k.failure, k.hbaFault = cmp.Or(p.failure, textOf(err)), textOf(hbaErr)
	k.mu.Unlock()
	for _, problem := range k.Problems() {
		if !slices.Contains(before, problem) {
			k.cfg.Log.WarnContext(ctx, "this node lacks a part of the cluster's configuration for PostgreSQL", "because", problem.What)
		}
	}
}

func textOf(err error) string {
	if err == nil {
		return ""
	}
	return err.Error()
}

var (
	errHBAOff = errors.New("allow_hba is off, so it has only the rules with reject")
	errNoPlan = errors.New("the rules are not known yet")
)

// writeRules writes the cluster's rules to pg_hba.conf: all or none, because a rule may admit more
// without those above it. If they are not safe here, the previous rules stay. Without the node's consent
// only the rules with reject count, because they admit no client.
func (k *Keeper) writeRules(p *plan, routine bool) (changed bool, err error) {
	text, editedAt, err := k.cfg.Server.Conf().ReadHBA()
	if err != nil {
		return false, err
	}
	file, err := pgconfig.ParseHBAFile(text, k.cfg.Superuser, k.cfg.Role)
	if err != nil {
		return false, err
	}
	old := file.Rules
	file.Rules = k.allowedRules(p.wanted.HBA)
	if err = cmp.Or(p.hbaErr, file.CheckLogins(k.logins())); err != nil {
		file.Rules = k.allowedRules(old)
	} else if len(file.Rules) < len(p.wanted.HBA) {
		err = errHBAOff
	}
	if slices.Equal(old, file.Rules) || (routine && time.Since(editedAt).Abs() < lookInterval) { // an editor may still be writing
		return false, err
	}
	if err := k.cfg.Server.Conf().WriteHBA(file.String()); err != nil {
		return false, err
	}
	return true, err
}

// allowedRules returns the rules that the node accepts from the cluster.
func (k *Keeper) allowedRules(rules []string) []string {
	if k.cfg.Policy.HBA {
		return rules
	}
	return pgconfig.Rejections(rules)
}

// logins returns the ways in which companions log in to the server by TCP.
func (k *Keeper) logins() []pgconfig.Login {
	var logins []pgconfig.Login
	if k.cfg.Role != "" {
		logins = append(logins, pgconfig.Login{Role: k.cfg.Role, TLS: true})
	}
	if k.cfg.Role == "" || k.cfg.Server.ConnectsByTCP() {
		logins = append(logins, pgconfig.Login{Role: k.cfg.Superuser})
	}
	return logins
}

// Problems returns what the node lacks of the cluster's configuration.
func (k *Keeper) Problems() []topology.Problem {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.applied == nil {
		return nil
	}
	var problems []topology.Problem
	var lacking []string
	for _, name := range slices.Sorted(maps.Keys(k.applied.left)) {
		lacking = append(lacking, fmt.Sprintf("%s: %s", name, k.applied.left[name]))
	}
	if k.failure != "" {
		lacking = append(lacking, k.failure)
	}
	if len(lacking) > 0 {
		problems = append(problems, topology.Problem{
			Code: "parameters_not_applied", What: "it lacks parameters of the cluster: " + strings.Join(lacking, "; "),
			Fix: "correct the cause, and restart the companion after a change of allow_parameters; or run helios parameters reset",
		})
	}
	if k.hbaFault != "" {
		problems = append(problems, topology.Problem{
			Code: "hba_not_applied", What: "it lacks the cluster's rules for pg_hba.conf: " + k.hbaFault,
			Fix: "correct the cause, and restart the companion after a change of allow_hba; or run helios hba remove",
		})
	}
	return problems
}
