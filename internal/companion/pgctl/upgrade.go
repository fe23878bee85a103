package pgctl

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/heliosdb/helios/internal/companion/datadir"
	"github.com/heliosdb/helios/internal/companion/disk"
	"github.com/heliosdb/helios/internal/companion/pgconf"
	"github.com/heliosdb/helios/internal/companion/pgctl/account"
)

// An upgrader checks and converts the data of a server for another major version.
type upgrader struct {
	host      upgradeHost
	superuser string
	user      account.User
	programs  *programs
	data      *datadir.Dir
	conf      *pgconf.Files
	tools     *toolRunner
}

// An upgradeHost is what an upgrader needs of its server.
type upgradeHost interface {
	ControlData(ctx context.Context) (ControlData, error)
	ConnectSafely(ctx context.Context) (*pgx.Conn, error)
	endpoint() (host string, port int)
	failed(err error) error
}

// Major returns the major version of the data; 0 if there is none.
func (i *Instance) Major() int { return datadir.Major(i.cfg.Dir) }

// Upgrade replaces the data of a stopped primary by a copy for another major version, which pg_upgrade
// makes. The old files become the former data; see [Instance.RestoreFormer]. After an error or a crash
// the server has either its old files or all new ones. Call [Instance.AbandonUpgrade] before the next step.
//
// The Instance must not be used for the new files: it remembers settings of the old ones.
func (i *Instance) Upgrade(ctx context.Context, major int) error {
	return i.changeFiles(ctx, func() error {
		return i.upgrader.convert(ctx, major)
	})
}

// dropDefaults removes the configuration that createLike has made. If the server's own files are outside its
// data directory, clones and restored backups would take these for them, and trust every local user.
func (u *upgrader) dropDefaults(dir string) error {
	err := u.user.Rewrite(filepath.Join(dir, pgconf.AutoConf), "")
	for _, name := range []string{"postgresql.conf", "pg_hba.conf", "pg_ident.conf"} {
		err = errors.Join(err, disk.RemoveFile(filepath.Join(dir, name)))
	}
	return err
}

// AbandonUpgrade removes what [Instance.Upgrade] has left, also in an earlier process: servers that
// pg_upgrade has started, and files that have not replaced the old ones. Otherwise it does nothing.
func (i *Instance) AbandonUpgrade(ctx context.Context) error {
	c, found, err := i.data.ReadConversion()
	if !found {
		return i.failed(err)
	}
	if _, err := i.Adopt(ctx); err != nil {
		return err
	}
	if err := errors.Join(i.Stop(ctx, Fast), i.upgrader.endServerIn(ctx, c.Dirs[0])); err != nil {
		return err
	}
	return i.changeFiles(ctx, func() error {
		if i.Major() == c.From {
			defer i.conf.ForgetCommandLine() // it may be that of an adopted server of pg_upgrade
		}
		return i.data.DropConversion(c)
	})
}

// endServerIn ends a server that pg_upgrade has left running in its new data directory.
func (u *upgrader) endServerIn(ctx context.Context, dir string) error {
	_, err := endPostmasterIn(ctx, dir, func(int) bool { return false })
	return u.host.failed(err)
}

// createLike runs initdb of another version, with the options that pg_upgrade requires to be those of this
// server (check_control_data in controldata.c). dirs are the data directory and, optionally, that of pg_wal.
func (u *upgrader) createLike(ctx context.Context, to Binaries, f upgradeFacts, dirs []string) error {
	c, err := u.host.ControlData(ctx)
	info, statErr := os.Stat(u.data.Path())
	for _, dir := range dirs {
		err = errors.Join(err, u.user.MkdirAll(dir))
	}
	if err := errors.Join(err, statErr); err != nil {
		return err
	}
	// pg_upgrade flushes the new files at its end.
	args := append(f.localeOptions(), "--pgdata="+dirs[0], "--username="+u.superuser, "--auth=trust", "--no-sync", "--wal-segsize="+strconv.Itoa(int(c.SegmentSize>>20)))
	if len(dirs) > 1 {
		args = append(args, "--waldir="+dirs[1])
	}
	if info.Mode().Perm()&0o040 != 0 {
		args = append(args, "--allow-group-access")
	}
	if c.Checksums {
		args = append(args, "--data-checksums")
	} else if to.Major() >= 18 { // they are the default from this version on
		args = append(args, "--no-data-checksums")
	}
	if _, err := u.tools.runPlain(ctx, "", nil, to.Program("initdb"), args...); err != nil {
		return err
	}
	return u.user.Rewrite(filepath.Join(dirs[0], pgconf.AutoConf), pgconf.Text(f.Settings))
}

// runUpgrade runs pg_upgrade from this server to the data directory made. It copies the files, so the old
// ones stay usable.
func (u *upgrader) runUpgrade(ctx context.Context, to Binaries, made string, more ...string) error {
	options, err := u.conf.OldServerOptions()
	if err != nil {
		return err
	}
	// The servers listen only on sockets in this directory, so their ports need not be free. The path of a
	// socket must be short.
	work, drop, err := datadir.MakeScratch("/tmp", "helios-upgrade")
	if err != nil {
		return err
	}
	defer drop() //nolint:errcheck // it has only a few small files
	if err := u.user.Own(work); err != nil {
		return err
	}
	_, port := u.host.endpoint()
	if port == 0 {
		port = 5432
	}
	args := append([]string{
		"--old-bindir", u.programs.ofData().Dir, "--new-bindir", to.Dir, "--old-datadir", u.data.Path(), "--new-datadir", made, "--username", u.superuser,
		"--socketdir", work, "--old-port", strconv.Itoa(port), "--new-port", strconv.Itoa(port%65535 + 1), "--old-options", options,
	}, more...)
	printed, err := u.tools.runPlain(ctx, work, nil, to.Program("pg_upgrade"), args...)
	if err != nil && ctx.Err() == nil {
		complaint, logs := upgradeComplaint(printed, work, made)
		path := filepath.Join(u.data.State(), upgradeLog)
		if logs != "" && errors.Join(u.data.MakeState(), u.user.WriteFile(path, logs)) == nil {
			complaint += " [its logs are kept in " + path + "]"
		}
		return fmt.Errorf("%w %s", err, complaint)
	}
	return err
}

// complaintLimit is the number of bytes that an error quotes of each output of pg_upgrade.
const complaintLimit = 1000

// passwordOnward matches the rest of a line after the word "password".
var passwordOnward = regexp.MustCompile(`(?i)(password).*`)

// upgradeLog is the file in the state directory with the logs of the last pg_upgrade that has failed.
const upgradeLog = "pg_upgrade.log"

// upgradeComplaint returns what pg_upgrade has printed after its last successful step, on one line, with the end of the
// lists of objects that this text names. The logs that it names are returned apart, because they quote statements with
// passwords and the definitions of views, and the complaint is published.
func upgradeComplaint(printed, work, made string) (complaint, logs string) {
	if at := strings.LastIndex(printed, " ok\n"); at >= 0 {
		printed = printed[at+len(" ok\n"):]
	}
	tail := func(text string) string {
		text = passwordOnward.ReplaceAllString(text, "$1 …")
		return strings.ToValidUTF8(strings.Join(strings.Fields(text[max(0, len(text)-complaintLimit):]), " "), "")
	}
	complaint = tail(printed)
	for _, pattern := range []string{work + "/*", made + "/pg_upgrade_output.d/*/*", made + "/pg_upgrade_output.d/*/log/*"} {
		files, _ := filepath.Glob(pattern) // a path that is no valid pattern has no reports
		for _, file := range files {
			name := filepath.Base(file)
			if !strings.Contains(printed, name) {
				continue
			}
			switch text, err := os.ReadFile(file); {
			case err != nil: // a directory
			case strings.HasSuffix(name, ".txt"):
				complaint += fmt.Sprintf(" [%s: %s]", name, tail(string(text)))
			default:
				logs += fmt.Sprintf("== %s\n%s\n", name, text)
			}
		}
	}
	return complaint, logs
}

// convert does the work of [Instance.Upgrade].
func (u *upgrader) convert(ctx context.Context, major int) error {
	to, err := u.checkFilesFor(ctx, major)
	if err != nil {
		return err
	}
	// This also recovers a server that was not shut down cleanly, which pg_upgrade would refuse.
	facts, err := u.askStopped(ctx)
	if err := errors.Join(err, facts.check(u.superuser)); err != nil {
		return err
	}
	r := u.data.WholeReplacement(true)
	c, err := u.data.BeginConversion(r, major)
	if err != nil {
		return err
	}
	if err := u.createLike(ctx, to, facts, c.Dirs); err != nil {
		return err
	}
	if err := u.runUpgrade(ctx, to, c.Dirs[0], "--jobs", strconv.Itoa(runtime.NumCPU())); err != nil {
		return err
	}
	made := c.Dirs[0]
	err = u.data.RestoreOpts(c)
	u.conf.ForgetCommandLine() // it may be that of an adopted server of pg_upgrade
	if err := errors.Join(err, u.dropDefaults(made)); err != nil {
		return err
	}
	if err := errors.Join(u.conf.CopyOwnConfiguration(made), disk.SyncDir(made)); err != nil {
		return err
	}
	return u.data.ReplaceKeepingFormer(r)
}

// SetAside makes the data of a stopped server the former data. The data directory is then empty. The
// next clone gets the configuration files of the former data.
func (i *Instance) SetAside(ctx context.Context) error {
	return i.changeFiles(ctx, func() error {
		return i.data.MakeFormer()
	})
}

// CheckFormer returns an error if the server has former data with which it could not start.
func (i *Instance) CheckFormer() error {
	dir := i.data.Former()
	if dir == "" {
		return nil
	}
	_, err := i.programs.of(datadir.Major(dir))
	if err := errors.Join(err, i.data.CheckFormer()); err != nil {
		return fmt.Errorf("the old data in %s cannot be used: %w", dir, err)
	}
	return nil
}

// RestoreFormer gives a stopped server its former data back. Without former data, it empties the data
// directory. If keep is true, the present files are kept, and it returns their directory.
func (i *Instance) RestoreFormer(ctx context.Context, keep bool) (kept string, err error) {
	err = i.changeFiles(ctx, func() error {
		kept, err = i.data.BringBackFormer(keep)
		return err
	})
	if err != nil {
		return "", err
	}
	return kept, i.data.DropFormer()
}
