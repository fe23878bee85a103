package companion_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/companion/pgconf"
	"github.com/heliosdb/helios/internal/companion/restorecmd"
	"github.com/heliosdb/helios/internal/lab/companions"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
	"github.com/heliosdb/helios/server/api"
	"github.com/heliosdb/helios/server/client"
	"github.com/heliosdb/helios/server/doctor"
)

func awaitParameter(t testing.TB, name, want string, nodes ...*companions.Node) {
	t.Helper()
	for _, n := range nodes {
		harness.Await(t, fmt.Sprintf("%s to be %s on %s", name, want, n.Name), func() bool { return restorecmd.Unwrap(valueOn(t, n, "SHOW "+name)) == want })
	}
}

// answered repeats an order until the cluster has carried it out or refused it. On a busy machine the
// leader may change during an order.
func answered(t testing.TB, do func(context.Context) (*api.Done, error)) (err error) {
	t.Helper()
	harness.Await(t, "an answer to the order", func() bool {
		_, err = do(pgtest.Context(t))
		return err == nil || errors.Is(err, &api.Error{Code: api.CodeBadRequest}) || (errors.Is(err, &api.Error{Code: api.CodeRefused}) && !strings.Contains(err.Error(), "answer"))
	})
	return err
}

func changeParameters(t testing.TB, asked *client.Client, patch api.ParametersPatch) error {
	t.Helper()
	return answered(t, func(ctx context.Context) (*api.Done, error) { return asked.ChangeParameters(ctx, patch) })
}

func setParameters(t testing.TB, asked *client.Client, pairs ...string) error {
	t.Helper()
	set := map[string]string{}
	for _, pair := range pairs {
		name, value, _ := strings.Cut(pair, "=")
		set[name] = value
	}
	return changeParameters(t, asked, api.ParametersPatch{Set: set})
}

// awaitDoctor waits until the doctor has a finding with this code and text.
func awaitDoctor(t testing.TB, n *companions.Node, code, text string) {
	t.Helper()
	harness.Await(t, "the doctor to find "+code+": "+text, func() bool {
		found := doctor.Look(pgtest.Context(t), doctor.Request{Addrs: []string{n.Companion}, Options: client.Options{Dial: n.Dial, TLS: n.TLS()}})
		return slices.ContainsFunc(found, func(f doctor.Finding) bool { return f.Code == code && strings.Contains(f.Node+": "+f.What, text) })
	})
}

func TestParametersReachEveryNode(t *testing.T) {
	tier.Nightly(t)
	const secret = "/bin/true key-4711"
	c := startCompanions(t, companions.Options{Nodes: 3, Place: func(n *companions.Node) error {
		if n.Name != "late" {
			n.Flags = append(n.Flags, "--allow_parameters=archive_cleanup_command,session_preload_libraries", "--allow_hba")
		}
		return nil
	}})
	asked, ctx := operator(t, c.Nodes...), pgtest.Context(t)
	pgtest.OK(t, setParameters(t, asked, "Work_Mem=9MB", "archive_cleanup_command="+secret))
	awaitParameter(t, "work_mem", "9MB", c.Nodes...)
	awaitParameter(t, "archive_cleanup_command", secret, c.Nodes...)

	for wrong, want := range map[string]string{
		"work_mem=lots":                      `invalid value for parameter "work_mem"`,
		"superuser_reserved_connections=500": "must be less than",
		"session_preload_libraries=key-4711": "(hidden)",
		"restore_command=true":               "needs the consent of the node",
		"synchronous_standby_names=x":        "the companion manages it",
	} {
		if err := setParameters(t, asked, "jit=off", wrong); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("set %s = %v, want %q", wrong, err, want)
		}
	}
	_, err := asked.PlanParameters(ctx, api.ParametersPatch{Set: map[string]string{"jit": "off"}})
	pgtest.OK(t, err)
	shown, err := asked.Parameters(ctx)
	pgtest.OK(t, err)
	if text, _ := json.Marshal(shown); len(shown.Parameters) != 2 || strings.Contains(string(text), "4711") {
		t.Errorf("after wrong orders and a dry run: %s; want two parameters and no secret", text)
	}

	// The primary misses a change, and comes back as a replica.
	away := primaryOf(t, c)
	pgtest.OK(t, away.Kill())
	awaitBulletin(t, c, "another node is the primary", companions.NewPrimary(away.Name))
	pgtest.OK(t, setParameters(t, asked, "maintenance_work_mem=70MB"))
	pgtest.OK(t, changeParameters(t, asked, api.ParametersPatch{Reset: []string{"work_mem"}}))
	const rule = "host all guest all reject"
	pgtest.OK(t, answered(t, func(ctx context.Context) (*api.Done, error) {
		return asked.ChangeHBA(ctx, api.HBAPatch{Add: []string{rule}})
	}))
	pgtest.OK(t, away.Start())
	awaitParameter(t, "maintenance_work_mem", "70MB", c.Nodes...)
	awaitParameter(t, "work_mem", "4MB", c.Nodes...)
	harness.Await(t, "the rule on "+away.Name, func() bool {
		return valueOn(t, away, "SELECT auth_method FROM pg_hba_file_rules WHERE user_name = '{guest}'") == "reject"
	})

	// A later node must accept rules. It copies the primary's files, but keeps only what its own configuration allows.
	const admits = "host shop app all trust"
	pgtest.OK(t, answered(t, func(ctx context.Context) (*api.Done, error) {
		return asked.ChangeHBA(ctx, api.HBAPatch{Add: []string{admits}})
	}))
	late, err := c.Add("late", false)
	pgtest.OK(t, err)
	harness.Await(t, "the end of a new companion without allow_hba", func() bool {
		if valueOn(t, late, "SELECT 'up'") == "up" {
			t.Fatal("a node without allow_hba has joined")
		}
		return !late.Running()
	})
	late.Flags = []string{"--allow_hba"}
	pgtest.OK(t, late.Start())
	awaitParameter(t, "maintenance_work_mem", "70MB", late)
	pgtest.OK(t, late.StopCompanion())
	late.Flags = nil
	pgtest.OK(t, late.Start())
	awaitDoctor(t, away, "hba_not_applied", "allow_hba is off")
	if got := valueOn(t, late, "SELECT auth_method FROM pg_hba_file_rules WHERE user_name = '{guest}'"); got != "reject" {
		t.Errorf("the method for guest on a node without consent = %q, want reject", got)
	}
	for file, text := range map[string]string{pgconf.SharedFile: secret, "pg_hba.conf": admits} {
		if content, err := os.ReadFile(filepath.Join(late.Dir, file)); err != nil || strings.Contains(string(content), text) {
			t.Errorf("%s of a node without consent: %s, %v; want it without %q", file, content, err, text)
		}
	}
	awaitDoctor(t, away, "parameters_not_applied", "late: it lacks parameters of the cluster: archive_cleanup_command: not in allow_parameters")
	pgtest.OK(t, setParameters(t, asked, "jit=off"))

	execOn(t, away, "ALTER SYSTEM SET jit = on", "ALTER SYSTEM SET random_page_cost = 1.5", "SELECT pg_reload_conf()")
	awaitDoctor(t, away, "parameter_overridden", away.Name+": jit is on instead of the cluster's off: overridden by ALTER SYSTEM")
	awaitDoctor(t, away, "parameter_differs", "'1.5' on "+away.Name)
}

// Restarts apply a higher limit, and then its removal, which lowers it.
func TestStoredLimitsGoUpAndDownUnderLoad(t *testing.T) {
	tier.Nightly(t)
	c := newRestartCluster(t)
	finish := c.load()
	before := c.show(c.Nodes[0], "current_setting('max_connections')")
	for _, step := range []struct {
		patch api.ParametersPatch
		want  string
	}{
		{api.ParametersPatch{Set: map[string]string{"max_connections": "150"}}, "150"},
		{api.ParametersPatch{Reset: []string{"max_connections"}}, before},
	} {
		pgtest.OK(t, changeParameters(t, c.op, step.patch))
		awaitPending := func(nodes int) {
			harness.Await(t, fmt.Sprintf("a restart to be pending on %d nodes", nodes), func() bool {
				shown, err := c.op.Parameters(pgtest.Context(t))
				return err == nil && len(shown.Pending) == nodes && len(shown.Unknown) == 0
			})
		}
		awaitPending(3)
		c.await(c.begin(api.Restart{Pending: true}))
		c.want("max_connections", step.want)
		awaitPending(0)
	}
	finish()
}

// The broadest rule locks out all clients, but no companion.
func TestRulesOfTheClusterDoNotLockOutCompanions(t *testing.T) {
	tier.Nightly(t)
	c := startCompanions(t, overTLS(t, companions.Options{Nodes: 2, Flags: []string{"--allow_hba"}}))
	asked := operator(t, c.Nodes...)
	change := func(patch api.HBAPatch) error {
		return answered(t, func(ctx context.Context) (*api.Done, error) { return asked.ChangeHBA(ctx, patch) })
	}
	if err := change(api.HBAPatch{Add: []string{"host shop app 10.0.0.0/99 md5"}}); err == nil || !strings.Contains(err.Error(), "invalid CIDR mask") {
		t.Errorf("a wrong rule: %v, want PostgreSQL's message", err)
	}
	rules := []string{"host all,replication all all reject"}
	pgtest.OK(t, change(api.HBAPatch{Add: rules}))
	for _, n := range c.Nodes {
		harness.Await(t, n.Name+" to refuse clients", func() bool {
			_, err := pgconn.Connect(pgtest.Context(t), "postgres://guest@"+n.Postgres+"/postgres?sslmode=require")
			return err != nil && strings.Contains(err.Error(), "pg_hba.conf rejects")
		})
	}
	awaitSwitchover(t, c, standbyOf(t, c))
	_, err := c.Add("late", false)
	pgtest.OK(t, err)
	awaitBulletin(t, c, "a new node has cloned the primary", companions.Healthy(3))
	pgtest.OK(t, change(api.HBAPatch{Remove: rules}))
	for _, n := range c.Nodes {
		harness.Await(t, n.Name+" to drop the rule", func() bool {
			return valueOn(t, n, "SELECT count(*)::text FROM pg_hba_file_rules WHERE auth_method = 'reject'") == "0"
		})
	}
}
