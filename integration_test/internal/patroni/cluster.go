package patroni

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/heliosdb/helios/internal/companion/pgctl"
	"github.com/heliosdb/helios/internal/lab/ports"
)

// LoopWait is Patroni's default time between two checks of a node. With each check, the primary
// renews its key in etcd.
const LoopWait = 10 * time.Second

// Options describe the cluster to start.
type Options struct {
	// Programs is the directory that scripts/get-patroni prints.
	Programs string
	// Settings are for PostgreSQL on all nodes.
	Settings map[string]string
	// LoopWait replaces the default time between two checks, in whole seconds. 0 keeps the default.
	LoopWait time.Duration
	// Lag is the delay with which node n3 replays commits. With a delay, n3 is never the primary or
	// the synchronous standby.
	Lag time.Duration
	// Output returns the writer for the output of a node or of etcd.
	Output func(name string) io.Writer
}

// A Cluster is a running cluster. Its methods, and those of its nodes, are for one goroutine.
type Cluster struct {
	Nodes []*Node

	opts  Options
	dir   string
	etcd  *process
	ports []int
}

// Start starts etcd and the nodes. It does not wait until they are ready.
func Start(ctx context.Context, o Options) (*Cluster, error) {
	dir, err := pgctl.MakeTempDir("helios-patroni-")
	if err != nil {
		return nil, err
	}
	c := &Cluster{opts: o, dir: dir}
	if err := c.start(ctx); err != nil {
		return nil, errors.Join(err, c.Close())
	}
	return c, nil
}

func (c *Cluster) start(ctx context.Context) error {
	const nodes = 3
	var addrs []string
	for range 2 + 2*nodes {
		port, err := ports.Take()
		if err != nil {
			return err
		}
		c.ports, addrs = append(c.ports, port), append(addrs, fmt.Sprintf("127.0.0.1:%d", port))
	}
	clients, peers := "http://"+addrs[0], "http://"+addrs[1]
	var err error
	c.etcd, err = c.run(ctx, "etcd", "etcd", "--data-dir", filepath.Join(c.dir, "etcd"), "--logger", "zap", "--log-level", "warn",
		"--listen-client-urls", clients, "--advertise-client-urls", clients,
		"--listen-peer-urls", peers, "--initial-advertise-peer-urls", peers, "--initial-cluster", "default="+peers)
	if err != nil {
		return err
	}
	for i := range nodes {
		n := &Node{Name: fmt.Sprintf("n%d", i+1), Postgres: addrs[2+2*i], api: addrs[3+2*i], cluster: c}
		c.Nodes = append(c.Nodes, n)
		if err := c.configure(n, addrs[0]); err != nil {
			return err
		}
		if err := n.Start(ctx); err != nil {
			return err
		}
	}
	return nil
}

// configure writes the configuration file of a node, as JSON, which is valid YAML.
func (c *Cluster) configure(n *Node, etcd string) error {
	programs, err := pgctl.FindBinaries()
	if err != nil {
		return err
	}
	type object = map[string]any
	settings := map[string]string{"unix_socket_directories": c.dir, "wal_log_hints": "on"}
	maps.Copy(settings, c.opts.Settings)
	loopWait := cmp.Or(c.opts.LoopWait, LoopWait)
	user := object{"username": pgctl.Superuser}
	recovery, tags := object{}, object{}
	if c.opts.Lag != 0 && n.Name == "n3" { // Patroni undoes an ALTER SYSTEM of this setting
		recovery["recovery_min_apply_delay"] = fmt.Sprintf("%dms", c.opts.Lag.Milliseconds())
		tags["nofailover"], tags["nosync"] = true, true
	}
	text, err := json.Marshal(object{
		"scope": "campaign", "name": n.Name, "tags": tags,
		"restapi":  object{"listen": n.api, "connect_address": n.api},
		"etcd3":    object{"hosts": etcd},
		"watchdog": object{"mode": "off"},
		"bootstrap": object{
			"dcs":    object{"loop_wait": int(loopWait.Seconds()), "synchronous_mode": true, "postgresql": object{"use_pg_rewind": true}},
			"initdb": []any{object{"auth": "trust"}},
		},
		"postgresql": object{
			"listen": n.Postgres, "connect_address": n.Postgres, "data_dir": n.dir(), "bin_dir": programs.Dir, "pgpass": n.dir() + ".pgpass",
			"authentication": object{"superuser": user, "replication": object{"username": "replicator"}},
			"parameters":     settings,
			"recovery_conf":  recovery,
			"basebackup":     object{"checkpoint": "fast"},
		},
	})
	if err != nil {
		return err
	}
	return pgctl.WriteFile(n.dir()+".yml", string(text))
}

// Close kills all processes of the cluster and removes its files.
func (c *Cluster) Close() (err error) {
	for _, n := range c.Nodes {
		err = errors.Join(err, n.Kill(context.Background()))
	}
	err = errors.Join(err, c.etcd.signal(syscall.SIGKILL))
	c.etcd.reap()
	err = errors.Join(err, pgctl.FreeSharedMemory(c.dir), os.RemoveAll(c.dir))
	for _, port := range c.ports {
		ports.Give(port)
	}
	return err
}

// DSN returns the DSN for drivers, with all nodes.
func (c *Cluster) DSN() string {
	var hosts []string
	for _, n := range c.Nodes {
		hosts = append(hosts, n.Postgres)
	}
	return fmt.Sprintf("helios://%s@%s/postgres?sslmode=disable", pgctl.Superuser, strings.Join(hosts, ","))
}

// Roles returns the primary and its synchronous standby, as etcd has them. It is an error if there
// are none. The node asked must be running.
func (c *Cluster) Roles(ctx context.Context, asked *Node) (primary, standby *Node, err error) {
	body, err := asked.call(ctx, http.MethodGet, "/cluster", "")
	if err != nil {
		return nil, nil, err
	}
	var answer struct{ Members []struct{ Name, Role string } }
	if err := json.Unmarshal(body, &answer); err != nil {
		return nil, nil, err
	}
	byRole := map[string]*Node{}
	for _, m := range answer.Members {
		for _, n := range c.Nodes {
			if n.Name == m.Name {
				byRole[m.Role] = n
			}
		}
	}
	if primary, standby = byRole["leader"], byRole["sync_standby"]; primary == nil || standby == nil {
		return nil, nil, fmt.Errorf("no primary with a synchronous standby: %s", body)
	}
	return primary, standby, nil
}

// Switchover makes the synchronous standby the primary, and returns when Patroni reports success.
func (c *Cluster) Switchover(ctx context.Context, primary, standby *Node) error {
	_, err := primary.call(ctx, http.MethodPost, "/switchover", fmt.Sprintf(`{"leader":%q,"candidate":%q}`, primary.Name, standby.Name))
	return err
}

// call sends a request to the node's REST API, and returns the body of a successful answer.
func (n *Node) call(ctx context.Context, method, path, body string) ([]byte, error) {
	req, err := http.NewRequestWithContext(ctx, method, "http://"+n.api+path, strings.NewReader(body))
	if err != nil {
		return nil, err
	}
	req.Close = true
	res, err := http.DefaultClient.Do(req)
	if err != nil {
		return nil, err
	}
	defer res.Body.Close() //nolint:errcheck // only read
	answer, err := io.ReadAll(res.Body)
	if err == nil && res.StatusCode != http.StatusOK {
		err = fmt.Errorf("%s %s on %s: %s: %s", method, path, n.Name, res.Status, bytes.TrimSpace(answer))
	}
	return answer, err
}
