package main

import (
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/cmd/helios/internal/cli"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/fronts"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

func TestPingExplainsAddresses(t *testing.T) {
	tier.Quick(t)
	type node = helios.NodeStatus
	for name, tt := range map[string]struct {
		nodes     []node
		want, not string
	}{
		"one server":       {[]node{{Proof: "wal"}}, "0/0", "db:5432:"},
		"two servers":      {[]node{{Proof: "wal"}, {Proof: "wal"}}, "db:5432: 2 servers\n  Each server", "refused"},
		"session mode":     {[]node{{Pooler: "P", PoolerMode: "session"}}, "db:5432: P\n  All statements work", "refused"},
		"transaction mode": {[]node{{Pooler: "P", PoolerMode: "transaction"}}, "PREPARE are refused", "pooler=session"},
		"unknown mode":     {[]node{{Pooler: "P", PoolerMode: "unknown"}}, "pooler=session.\n  SET,", "All statements"},
		"splits reads":     {[]node{{Pooler: "Pgpool-II with load balancing", PoolerMode: "unknown"}}, "reads may miss writes", "Reads see your writes"},
		"transaction IDs":  {[]node{{Proof: "xid"}}, "no WAL functions\n  Reads see your writes", "0/0"},
		"the worst proof":  {[]node{{Proof: "wal"}, {Proof: "none"}, {Proof: "xid"}}, "no pg_current_snapshot", "by transaction ID"},
	} {
		t.Run(name, func(t *testing.T) {
			for i := range tt.nodes {
				tt.nodes[i].Address, tt.nodes[i].SeenAt = "db:5432", time.Now()
			}
			var out strings.Builder
			answer := answerOf(helios.Status{Nodes: tt.nodes}, "")
			pgtest.OK(t, answer.write(&out, false))
			if !strings.Contains(out.String(), tt.want) || strings.Contains(out.String(), tt.not) {
				t.Errorf("the output is\n%s\nwant %q and not %q", &out, tt.want, tt.not)
			}
		})
	}
}

func TestPingFindsAPooler(t *testing.T) {
	tier.CI(t)
	cluster := pgtest.New(t, pgtest.Options{})
	addr := fronts.PgBouncer{}.Start(t, cluster.Primary().Addr())
	code, out, stderr := runHelios(pgtest.Context(t), "", "ping", "--timeout", "1m", "helios://postgres@"+addr+"/postgres?sslmode=disable&probe_timeout=1m")
	want := `: a pooler that does not tell its mode\n`
	if fronts.ReportsMode() {
		want = `: PgBouncer \S+ in transaction mode\n  SET,`
	}
	if code != cli.ExitOK || !regexp.MustCompile(regexp.QuoteMeta(addr)+want).MatchString(out) {
		t.Errorf("ping = %d, %q, want the pooler and its mode:\n%s", code, stderr, out)
	}
}

func TestPingCountsTheServersBehindABalancer(t *testing.T) {
	tier.CI(t)
	cluster := pgtest.New(t, pgtest.Options{Replicas: 1})
	all := fronts.Listener{Addr: fronts.Addr(t), Servers: []string{cluster.Nodes[0].Addr(), cluster.Nodes[1].Addr()}}
	fronts.StartHAProxy(t, all)
	code, out, stderr := runHelios(pgtest.Context(t), "", "ping", "--timeout", "1m", "helios://postgres@"+all.Addr+"/postgres?sslmode=disable&probe_timeout=1m")
	if code != cli.ExitOK || !strings.Contains(out, all.Addr+": 2 servers\n") {
		t.Errorf("ping = %d, %q, want two servers:\n%s", code, stderr, out)
	}
}
