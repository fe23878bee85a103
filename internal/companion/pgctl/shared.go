package pgctl

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"
)

// SharedFile is the file in the data directory with the parameters that all servers of a cluster
// share. postgresql.conf includes it right before the settings given to Configure.
const SharedFile = "helios.parameters.conf"

// BeforeStart makes [Instance.Start] call f when the data is complete, also after a clone or a rewind.
// f may change the configuration files, but must not start or stop the server. Call BeforeStart before
// the Instance is used.
func (i *Instance) BeforeStart(f func(context.Context)) { i.beforeStart = f }

// sharedTitle returns the first line of SharedFile. It names the server and its version, because
// another server may not start with the same values.
func (i *Instance) sharedTitle() string {
	return fmt.Sprintf("# Change these with helios parameters. Checked for %q with PostgreSQL %d.\n", i.cfg.Name, i.Binaries().Major())
}

// Shared returns the parameters in [SharedFile]. own is false if the file was written for another
// server or version, such as the source of a clone.
func (i *Instance) Shared() (parameters map[string]string, own bool, err error) {
	text, err := os.ReadFile(filepath.Join(i.cfg.Dir, SharedFile))
	return parseConf(string(text)), gone(err) || strings.HasPrefix(string(text), i.sharedTitle()), i.failed(ignoreGone(err))
}

// WriteShared replaces the parameters in [SharedFile], and reports whether a file has changed. A
// running server applies them at [Instance.Reload].
func (i *Instance) WriteShared(parameters map[string]string) (changed bool, err error) {
	text := i.sharedTitle() + confText(parameters)
	old, err := os.ReadFile(filepath.Join(i.cfg.Dir, SharedFile))
	if gone(err) && len(parameters) == 0 {
		return false, nil
	}
	others := i.ChangedByOthers()
	i.mu.Lock()
	defer i.mu.Unlock()
	if string(old) == text && i.includesSharedLocked() {
		return false, nil
	}
	if err := i.writeData(SharedFile, text); err != nil {
		return false, i.failed(err)
	}
	if others { // the guard may have turned writes off
		return true, i.failed(i.includeSettingsLocked())
	}
	return true, i.failed(i.writeSettingsLocked()) // some of our settings depend on these parameters
}

func (i *Instance) includesSharedLocked() bool {
	path, err := i.configFileLocked()
	if err != nil {
		return false
	}
	conf, err := os.ReadFile(path)
	if err != nil {
		return false
	}
	for line := range strings.Lines(string(conf)) {
		if includesFile(line, SharedFile) {
			return true
		}
	}
	return false
}

// hbaFile returns the path of the server's pg_hba.conf (SelectConfigFiles in guc.c).
func (i *Instance) hbaFile() (string, error) {
	i.mu.Lock()
	defer i.mu.Unlock()
	set, err := i.elsewhereLocked()
	if err != nil {
		return "", err
	}
	args, err := i.argsLocked()
	return i.inData(cmp.Or(set["hba_file"], filepath.Join(parseArgs(args).dir, "pg_hba.conf"))), err
}

// inData returns the absolute form of a path that is relative to the data directory.
func (i *Instance) inData(path string) string {
	if filepath.IsAbs(path) {
		return path
	}
	return filepath.Join(i.cfg.Dir, path)
}

// ReadHBA returns the content of the server's pg_hba.conf, and the time of its last change.
func (i *Instance) ReadHBA() (text string, changed time.Time, err error) {
	path, err := i.hbaFile()
	if err != nil {
		return "", changed, i.failed(err)
	}
	content, err := os.ReadFile(path)
	if err != nil {
		return "", changed, i.failed(err)
	}
	info, err := os.Stat(path)
	if err != nil {
		return "", changed, i.failed(err)
	}
	return string(content), info.ModTime(), nil
}

// WriteHBA replaces the content of the server's pg_hba.conf atomically.
func (i *Instance) WriteHBA(text string) error {
	path, err := i.hbaFile()
	if err != nil {
		return i.failed(err)
	}
	return i.failed(i.user.Rewrite(path, text))
}

// ConnectsByTCP reports whether [Instance.Connect] uses TCP, because the server has no Unix socket.
func (i *Instance) ConnectsByTCP() bool {
	host, _ := i.endpoint()
	return host != "" && !strings.HasPrefix(host, "/") && !strings.HasPrefix(host, "@")
}

// FollowsPrimary reports whether a replica needs at least its primary's value of a parameter.
func FollowsPrimary(name string) bool { return defaultSizes[name] != "" }
