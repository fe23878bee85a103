package pgctl

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"strconv"
	"strings"

	"github.com/heliosdb/helios/internal/companion/pgctl/postmaster"
)

// conversionFile is the file in Config.State that exists while pg_upgrade may have left something.
const conversionFile = "upgrading"

// A conversion is the content of conversionFile.
type conversion struct {
	From int      `json:"from"`
	To   int      `json:"to"`
	Opts string   `json:"opts"` // content of optsFile, which pg_upgrade overwrites when it starts the old server
	Dirs []string `json:"dirs"` // for the new files; the first one is the data directory
}

// Major returns the major version of the data; 0 if there is none.
func (i *Instance) Major() int { return dataMajor(i.cfg.Dir) }

// Upgrade replaces the data of a stopped primary by a copy for another major version, which pg_upgrade
// makes. The old files become the former data; see [Instance.RestoreFormer]. After an error or a crash
// the server has either its old files or all new ones. Call [Instance.AbandonUpgrade] before the next step.
//
// The Instance must not be used for the new files: it remembers settings of the old ones.
func (i *Instance) Upgrade(ctx context.Context, major int) error {
	return i.changeFiles(ctx, func() error {
		to, err := i.checkFilesFor(ctx, major)
		if err != nil {
			return err
		}
		// This also recovers a server that was not shut down cleanly, which pg_upgrade would refuse.
		facts, err := i.askStopped(ctx)
		if err := errors.Join(err, facts.check(i.cfg.Superuser)); err != nil {
			return err
		}
		r := i.wholeReplacement(true)
		c, err := i.beginConversion(r, major)
		if err != nil {
			return err
		}
		if err := i.createLike(ctx, to, facts, c.Dirs); err != nil {
			return err
		}
		if err := i.runUpgrade(ctx, to, c.Dirs[0], "--jobs", strconv.Itoa(runtime.NumCPU())); err != nil {
			return err
		}
		made := c.Dirs[0]
		if err := errors.Join(i.restoreOpts(c), dropDefaults(made)); err != nil {
			return err
		}
		if err := errors.Join(i.copyOwnConfiguration(made), syncDir(made)); err != nil {
			return err
		}
		return i.replaceKeepingFormer(r)
	})
}

// dropDefaults removes the configuration that createLike has made. If the server's own files are outside its
// data directory, clones and restored backups would take these for them, and trust every local user.
func dropDefaults(dir string) error {
	err := os.Truncate(filepath.Join(dir, autoConf), 0)
	for _, name := range []string{"postgresql.conf", "pg_hba.conf", "pg_ident.conf"} {
		err = errors.Join(err, os.Remove(filepath.Join(dir, name)))
	}
	return err
}

// beginConversion chooses the directories for the new files of r, and writes conversionFile.
func (i *Instance) beginConversion(r *replacement, major int) (conversion, error) {
	opts, err := os.ReadFile(filepath.Join(i.cfg.Dir, optsFile))
	c := conversion{From: i.Major(), To: major, Opts: string(opts)}
	for n, s := range r.Swaps {
		// dropPartialCopy must not remove these directories, because a server of pg_upgrade may run there.
		r.Swaps[n].New = nearby(s.Dir, "upgrading-"+stamp())
		c.Dirs = append(c.Dirs, r.Swaps[n].New)
	}
	text, failed := json.Marshal(c)
	if err := errors.Join(ignoreGone(err), failed); err != nil {
		return c, err
	}
	return c, i.writeState(conversionFile, string(text))
}

func (i *Instance) restoreOpts(c conversion) error {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.args = nil // they may be those of an adopted server of pg_upgrade
	return i.user.Replace(filepath.Join(i.cfg.Dir, optsFile), strings.NewReader(c.Opts), 0o600, true)
}

// AbandonUpgrade removes what [Instance.Upgrade] has left, also in an earlier process: servers that
// pg_upgrade has started, and files that have not replaced the old ones. Otherwise it does nothing.
func (i *Instance) AbandonUpgrade(ctx context.Context) error {
	path := filepath.Join(i.cfg.State, conversionFile)
	text, err := os.ReadFile(path)
	if err != nil {
		return i.failed(ignoreGone(err))
	}
	var c conversion
	if json.Unmarshal(text, &c) != nil || len(c.Dirs) == 0 {
		return i.failed(fmt.Errorf("%s is damaged; remove it, and the directories named upgrading beside the data directory", path))
	}
	if _, err := i.Adopt(ctx); err != nil {
		return err
	}
	if err := errors.Join(i.Stop(ctx, Fast), i.endServerIn(ctx, c.Dirs[0])); err != nil {
		return err
	}
	return i.changeFiles(ctx, func() error {
		if i.Major() == c.From {
			if err := errors.Join(i.restoreOpts(c), removeAll(versionDirs(i.cfg.Dir, c.To))); err != nil {
				return err
			}
		}
		if err := removeAll(c.Dirs); err != nil {
			return err
		}
		return errors.Join(os.Remove(path), syncDir(i.cfg.State))
	})
}

// endServerIn ends a server that pg_upgrade has left running in its new data directory.
func (i *Instance) endServerIn(ctx context.Context, dir string) error {
	other := &Instance{cfg: Config{Name: i.cfg.Name, Dir: dir}}
	_, err := other.EndIntruder(ctx)
	return err
}

// createLike runs initdb of another version, with the options that pg_upgrade requires to be those of this
// server (check_control_data in controldata.c). dirs are the data directory and, optionally, that of pg_wal.
func (i *Instance) createLike(ctx context.Context, to Binaries, f upgradeFacts, dirs []string) error {
	c, err := i.ControlData(ctx)
	info, statErr := os.Stat(i.cfg.Dir)
	for _, dir := range dirs {
		err = errors.Join(err, i.user.MkdirAll(dir))
	}
	if err := errors.Join(err, statErr); err != nil {
		return err
	}
	// pg_upgrade flushes the new files at its end.
	args := append(f.localeOptions(), "--pgdata="+dirs[0], "--username="+i.cfg.Superuser, "--auth=trust", "--no-sync", "--wal-segsize="+strconv.Itoa(int(c.SegmentSize>>20)))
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
	if _, err := i.runPlain(ctx, "", nil, to.Program("initdb"), args...); err != nil {
		return err
	}
	return i.user.Rewrite(filepath.Join(dirs[0], autoConf), confText(f.Settings))
}

// runUpgrade runs pg_upgrade from this server to the data directory made. It copies the files, so the old
// ones stay usable.
func (i *Instance) runUpgrade(ctx context.Context, to Binaries, made string, more ...string) error {
	options, err := i.oldServerOptions()
	if err != nil {
		return err
	}
	// The servers listen only on sockets in this directory, so their ports need not be free. The path of a
	// socket must be short.
	work, err := os.MkdirTemp("/tmp", "helios-upgrade")
	if err != nil {
		return err
	}
	defer os.RemoveAll(work) //nolint:errcheck // it has only a few small files
	if err := i.user.Own(work); err != nil {
		return err
	}
	_, port := i.endpoint()
	if port == 0 {
		port = 5432
	}
	args := append([]string{
		"--old-bindir", i.Binaries().Dir, "--new-bindir", to.Dir, "--old-datadir", i.cfg.Dir, "--new-datadir", made, "--username", i.cfg.Superuser,
		"--socketdir", work, "--old-port", strconv.Itoa(port), "--new-port", strconv.Itoa(port%65535 + 1), "--old-options", options,
	}, more...)
	printed, err := i.runPlain(ctx, work, nil, to.Program("pg_upgrade"), args...)
	if err != nil && ctx.Err() == nil {
		return fmt.Errorf("%w %s", err, upgradeComplaint(printed, work, made))
	}
	return err
}

// oldServerOptions returns the options with which pg_upgrade starts this server. It passes them through a
// shell (start_postmaster in its server.c).
func (i *Instance) oldServerOptions() (string, error) {
	i.mu.Lock()
	defer i.mu.Unlock()
	args, err := i.argsLocked()
	file, failed := i.configFileLocked()
	if err := errors.Join(err, failed); err != nil {
		return "", err
	}
	places := parseArgs(args).set
	if filepath.Dir(file) != i.cfg.Dir {
		places["config_file"] = file
	}
	options := []string{"-c synchronous_standby_names=", "-c default_transaction_read_only=off"}
	for _, name := range []string{"config_file", "hba_file", "ident_file"} {
		switch path := places[name]; {
		case path == "":
		case !plainPath.MatchString(path):
			return "", fmt.Errorf("pg_upgrade cannot pass the path %q of %s to the server; use a path of letters, digits and ./_-", path, name)
		default:
			options = append(options, "-c "+name+"="+path)
		}
	}
	return strings.Join(options, " "), nil
}

var plainPath = regexp.MustCompile(`^[\w./@+-]+$`)

// runPlain runs a program in a directory, and returns its standard output. Unlike a tool, it does not inherit
// toolLock: a server that it leaves running would keep the next companion from starting.
func (i *Instance) runPlain(ctx context.Context, dir string, input io.Reader, path string, args ...string) (string, error) {
	cmd := i.user.Command(ctx, path, args...)
	cmd.Stdin = input
	if dir != "" {
		cmd.Dir = dir
	}
	printed, _, err := postmaster.RunWithParent(ctx, cmd, func(int) {})
	return printed, err
}

// complaintLimit is the number of bytes that an error quotes of each output of pg_upgrade.
const complaintLimit = 1000

// passwordOnward matches the rest of a line after the word "password". The logs of pg_upgrade quote the
// statements that create roles and user mappings.
var passwordOnward = regexp.MustCompile(`(?i)(password).*`)

// upgradeComplaint returns what pg_upgrade has printed after its last successful step, on one line. It adds
// the end of the reports that this text names, because their directories are removed.
func upgradeComplaint(printed, work, made string) string {
	if at := strings.LastIndex(printed, " ok\n"); at >= 0 {
		printed = printed[at+len(" ok\n"):]
	}
	tail := func(text string) string {
		text = passwordOnward.ReplaceAllString(text, "$1 …")
		return strings.ToValidUTF8(strings.Join(strings.Fields(text[max(0, len(text)-complaintLimit):]), " "), "")
	}
	complaint := []string{tail(printed)}
	for _, pattern := range []string{work + "/*", made + "/pg_upgrade_output.d/*/*", made + "/pg_upgrade_output.d/*/log/*"} {
		files, _ := filepath.Glob(pattern) // a path that is no valid pattern has no reports
		for _, file := range files {
			if !strings.Contains(printed, filepath.Base(file)) {
				continue
			}
			if text, err := os.ReadFile(file); err == nil {
				complaint = append(complaint, fmt.Sprintf("[%s: %s]", filepath.Base(file), tail(string(text))))
			}
		}
	}
	return strings.Join(complaint, " ")
}
