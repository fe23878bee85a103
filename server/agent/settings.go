package agent

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/heliosdb/helios/internal/companion/pgctl"
	"github.com/heliosdb/helios/wal"
)

// A settingsKeeper writes the settings that the companion requires, and makes the server load them.
type settingsKeeper struct {
	cfg        Config
	log        *slog.Logger
	clock      func() time.Duration
	pg         *pgctl.Instance
	host       stateReader
	gate       *gate
	actionConn *sharedConn

	// Only the holder of Agent.serverLock uses the fields below.
	recovered        wal.LSN   // end of the WAL after the start of a primary, see unconfirmedSetting; 0 until it is known
	compared         time.Time // value of facts.Loaded when our settings were last compared with the server's own
	certificateLoads int       // Config.CertificateLoads when PostgreSQL last read its certificates
}

// ensureSettings writes the required settings if those of the server differ. The commit gate is
// then in place from a promotion on. Some settings take effect only after a restart.
func (k *settingsKeeper) ensureSettings(ctx context.Context) error {
	settings, err := k.pg.Conf().Settings()
	if err != nil {
		return err
	}
	wanted := k.runningSettings()
	same := true
	for name, value := range wanted {
		now, ok := settings[name]
		same = same && ok && now == value
	}
	node := k.host.current()
	gated := !node.process.known || node.facts.Gate == gateName // false: another source, such as ALTER SYSTEM, overrides our setting
	reloaded := node.process.known && !node.facts.Loaded.Equal(k.compared)
	if same && reloaded { // an operator may have raised a setting, and our value must not be lower
		outdated, err := k.pg.Conf().Outdated()
		if err != nil {
			return err
		}
		same = !outdated
		k.compared = node.facts.Loaded
	}
	if k.pg.Conf().ChangedByOthers() { // the guard did so, while this process was frozen or had no lease
		same = false
	}
	if (same && gated) || ctx.Err() != nil { // an agent that ends may have removed the gate
		return context.Cause(ctx)
	}
	if err := k.pg.Configure(wanted); err != nil {
		return err
	}
	overridden, err := k.pg.ClearOverrides(ctx)
	if err != nil {
		return err
	}
	for _, o := range overridden {
		k.log.WarnContext(ctx, "removed a setting that overrides the companion's", "name", o.Name, "value", o.Shown(), "by", o.By)
		if o.Name == "primary_slot_name" && o.Value != "" {
			k.log.WarnContext(ctx, "the replica no longer uses its replication slot: drop it, because it retains WAL until the disk is full", "slot", o.Value)
		}
	}
	return k.pg.Reload(ctx)
}

// settingsLimit is how long a promotion waits until the server has loaded its settings.
const settingsLimit = 3 * time.Second

// ensureGate writes the required settings before a promotion. If the server cannot load them, the
// promotion continues with the old settings. It fails only if the old settings do not make commits
// wait for the commit gate.
func (k *settingsKeeper) ensureGate(ctx context.Context) error {
	limited, cancel := context.WithTimeoutCause(ctx, settingsLimit, fmt.Errorf("the settings were not in effect within %v", settingsLimit))
	defer cancel()
	err := k.ensureSettings(limited)
	if err == nil {
		return nil
	}
	var names string
	asked := k.actionConn.do(ctx, func(conn *pgx.Conn) error {
		return conn.QueryRow(ctx, "SHOW synchronous_standby_names").Scan(&names)
	})
	if asked != nil || names != gateName {
		return errors.Join(err, asked)
	}
	k.log.WarnContext(ctx, "could not load the settings before the promotion: those in effect remain", "error", err)
	return nil
}

// reloadCertificates makes a running server read its certificates again if they were renewed.
// PostgreSQL reads them only at its start and at a reload of its configuration. After a start of
// the companion there is always one reload, because the certificates may have been renewed before.
func (k *settingsKeeper) reloadCertificates(ctx context.Context) error {
	if k.cfg.CertificateLoads == nil || !k.pg.Running() {
		return nil
	}
	loads := k.cfg.CertificateLoads()
	if loads == k.certificateLoads {
		return nil
	}
	ctx, cancel := context.WithTimeoutCause(ctx, k.cfg.HealthTimeout, errors.New("no answer in time")) // a hanging server must not delay the next step
	defer cancel()
	if err := k.pg.Reload(ctx); err != nil {
		return fmt.Errorf("agent: PostgreSQL could not read renewed certificates: %w", err)
	}
	k.certificateLoads = loads
	return nil
}

// replaceMissing replaces our own settings of a stopped server if they name files that no longer
// exist, for example because the data directory was moved. PostgreSQL does not start without these
// files.
func (k *settingsKeeper) replaceMissing() error {
	settings, err := k.pg.Conf().Settings()
	if err != nil {
		return err
	}
	missing := func(name string) bool { return filepath.IsAbs(settings[name]) && !exists(settings[name]) }
	sockets := missing("unix_socket_directories") && k.cfg.SocketDir == "" && !strings.Contains(settings["unix_socket_directories"], ",")
	certificates := missing("ssl_cert_file") && k.cfg.Certificates != ""
	if !sockets && !certificates {
		return nil
	}
	return k.pg.Configure(k.cfg.ownSettings())
}

// dropOutdated removes the settings that only an earlier release or configuration of the companion has set.
func (k *settingsKeeper) dropOutdated(ctx context.Context) error {
	wanted, dropped := k.cfg.settings(), false
	for _, name := range append([]string{delaySetting}, formerSettings...) {
		if _, ok := wanted[name]; ok {
			continue
		}
		had, err := k.pg.Conf().Unconfigure(name)
		if err != nil {
			return err
		}
		dropped = dropped || had
	}
	if !dropped || !k.pg.Running() {
		return nil
	}
	return k.pg.Reload(ctx)
}

func (k *settingsKeeper) clearStandbyNames(ctx context.Context) error {
	settings, err := k.pg.Conf().Settings()
	if err != nil {
		return err
	}
	none := map[string]string{"synchronous_standby_names": ""}
	if settings[flushedSetting] != "" { // servers older than PostgreSQL 17 do not have this setting
		none[flushedSetting] = ""
	}
	if err := k.pg.Configure(none); err != nil {
		return err
	}
	return k.pg.Reload(ctx)
}
