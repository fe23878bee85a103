package agent

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/internal/companion/pgctl"
)

// Found makes the server the first primary of a cluster. It adopts a running server, starts a
// stopped one, and creates one if there is none. A restored backup gets a new identity first.
func (a *Agent) Found(ctx context.Context) (failover.Found, error) {
	if err := a.lockServer(ctx); err != nil {
		return failover.Found{}, err
	}
	defer a.unlockServer()
	if err := a.pg.AwaitTools(ctx); err != nil {
		return failover.Found{}, err
	}
	err := a.startFirst(ctx)
	if err != nil {
		return failover.Found{}, err
	}
	if err := a.readServer(ctx); err != nil {
		return failover.Found{}, err
	}
	a.mu.Lock()
	f := a.facts
	a.mu.Unlock()
	return failover.Found{Node: a.cfg.Name, SystemID: f.SystemID, Timeline: f.Timeline}, nil
}

// startFirst makes the first server of the cluster run with the companion's settings.
func (a *Agent) startFirst(ctx context.Context) error {
	if err := a.pg.Settle(ctx); err != nil {
		return err
	}
	if pgctl.IsBackup(a.cfg.DataDir) {
		if err := a.renewBackup(ctx); err != nil {
			return err
		}
	}
	if a.HasData() {
		return a.takeOver(ctx)
	}
	if epoch := a.promises.get().newest(); epoch != 0 {
		return fmt.Errorf("agent: %s contains no server, but this node has been part of a cluster (epoch %d): "+
			"mount or restore the data, or let the node join the other members", a.cfg.DataDir, epoch)
	}
	if err := a.pg.Configure(a.ownSettings()); err != nil {
		return err
	}
	if err := a.pg.Create(ctx, a.seed()); err != nil {
		return err
	}
	return a.startReady(ctx)
}

// seed returns the access rules of a new cluster, and the role that other nodes use for replication and
// pg_rewind.
func (a *Agent) seed() pgctl.Seed {
	s := pgctl.Seed{Options: a.cfg.InitdbOptions}
	if len(a.cfg.HBA) > 0 {
		text := func(lines []string) string {
			return "# Written by the companion that created the cluster. Change it as you like.\n" + strings.Join(lines, "\n") + "\n"
		}
		s.Files = map[string]string{"pg_ident.conf": text(a.cfg.Ident), "pg_hba.conf": text(a.cfg.HBA)}
	}
	if a.cfg.Role != "" {
		role := pgx.Identifier{a.cfg.Role}.Sanitize()
		s.Statements = []string{
			"CREATE ROLE " + role + " LOGIN REPLICATION",
			"GRANT EXECUTE ON FUNCTION pg_ls_dir(text, boolean, boolean), pg_stat_file(text, boolean), " +
				"pg_read_binary_file(text), pg_read_binary_file(text, bigint, bigint, boolean) TO " + role,
		}
	}
	return s
}

// replaceMissing replaces our own settings of a stopped server if they name files that no longer
// exist, for example because the data directory was moved. PostgreSQL does not start without these
// files.
func (a *Agent) replaceMissing() error {
	settings, err := a.pg.Settings()
	if err != nil {
		return err
	}
	missing := func(name string) bool { return filepath.IsAbs(settings[name]) && !exists(settings[name]) }
	sockets := missing("unix_socket_directories") && a.cfg.SocketDir == "" && !strings.Contains(settings["unix_socket_directories"], ",")
	certificates := missing("ssl_cert_file") && a.cfg.Certificates != ""
	if !sockets && !certificates {
		return nil
	}
	return a.pg.Configure(a.ownSettings())
}

// longestSocketDir leaves room for the socket's name in sun_path, which holds 104 bytes on macOS.
const longestSocketDir = 80

// ownSettings returns the settings of a new server that differ between nodes.
func (a *Agent) ownSettings() map[string]string { return a.ownSettingsIn(a.socketDir()) }

// ownSettingsIn is like ownSettings, and does not create the directory for sockets.
func (a *Agent) ownSettingsIn(sockets string) map[string]string {
	set := map[string]string{"listen_addresses": a.cfg.Host, "unix_socket_directories": sockets}
	if dir := a.cfg.Certificates; dir != "" {
		set["ssl"] = "on"
		set["ssl_ca_file"] = filepath.Join(dir, "ca.crt")
		set["ssl_cert_file"] = filepath.Join(dir, "node.crt")
		set["ssl_key_file"] = filepath.Join(dir, "node.key")
	}
	return set
}

// socketDir creates a directory for the sockets of a new server. The user may not be allowed to
// write to the system's directory. The data directory is not suitable: pg_rewind would copy the
// socket's lock files as data.
func (a *Agent) socketDir() string {
	dir := a.socketPath()
	if dir == "/tmp" || dir == a.cfg.SocketDir {
		return dir
	}
	if err := pgctl.MakeDir(dir); err != nil && !errors.Is(err, fs.ErrExist) {
		a.log.Warn("could not create a directory for sockets: using /tmp", "error", err)
		return "/tmp"
	}
	return dir
}

// socketPath returns the directory that socketDir tries to create.
func (a *Agent) socketPath() string {
	dir := filepath.Clean(a.cfg.DataDir) + ".run"
	if len(dir) > longestSocketDir {
		dir = "/tmp"
	}
	return cmp.Or(a.cfg.SocketDir, dir)
}

// CloneFrom makes the data directory a copy of a member's, and starts the server as its standby.
// The directory must be missing or empty, or contain only the remains of this node's server.
// During a major upgrade, CloneFrom waits until the upgrade allows a clone, and then copies the primary.
func (a *Agent) CloneFrom(ctx context.Context, m failover.Member) error {
	if a.HasData() {
		return fmt.Errorf("agent: %s already contains a server", a.cfg.DataDir)
	}
	m, err := a.awaitUpgrade(ctx, m)
	if err != nil {
		return err
	}
	if err := a.lockServer(ctx); err != nil {
		return err
	}
	defer a.unlockServer()
	if err := a.checkData(ctx); err != nil || a.HasData() { // another step was replacing the files
		return err
	}
	err = a.cloneFirst(ctx, m)
	a.clones.noteResult("the clone has failed", err, a.clock())
	if err != nil {
		return err
	}
	return a.dropOrder()
}

// cloneFirst clones a node that has no server.
func (a *Agent) cloneFirst(ctx context.Context, m failover.Member) error {
	a.mu.Lock()
	as, other := failover.Assignment{Epoch: max(a.assignment.Epoch, a.promises.get().newest()), Primary: m}, a.assignment.Primary.Name
	upgrading := a.upgrade.holds(a.assignment.Upgrade)
	a.mu.Unlock()
	if upgrading {
		return errors.New("agent: a major upgrade is changing the primary's data")
	}
	if other != "" && other != m.Name {
		return fmt.Errorf("agent: the leader reports %s as the primary, not %s", other, m.Name)
	}
	if a.cfg.State != nil { // the log may know the primary before the first assignment has arrived
		if s := a.cfg.State(); s.Primary == m.Name && s.Phase == failover.PhaseReady {
			as.Epoch = max(as.Epoch, s.Epoch)
		}
	}
	if a.clones.isHeld() {
		return pgctl.ErrCloneCancelled
	}
	if !a.promises.get().CloneWanted {
		if err := a.pg.CheckUnused(); err != nil {
			return err
		}
	}
	own := a.ownSettings()
	if a.pg.Former() != "" {
		own = nil // the clone gets the configuration that the node had before a major upgrade
	}
	if err := errors.Join(a.pg.AwaitTools(ctx), a.pg.Configure(own)); err != nil {
		return err
	}
	return a.becomeStandby(ctx, as, pgctl.Reclone)
}

// startReady starts the server and waits until it accepts connections.
func (a *Agent) startReady(ctx context.Context) error {
	if err := a.start(ctx); err != nil {
		return err
	}
	return a.pg.AwaitReady(ctx)
}
