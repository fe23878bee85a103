package pgctl

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"
)

// account is the user that runs the server and owns its files.
type account struct {
	uid, gid int
	groups   []uint32 // supplementary
	change   bool     // true: this process is root, and starts programs as this user
	password string   // for tools that connect to a server
}

// withPassword returns the account with the password that its tools use for connections.
func (a account) withPassword(password string) account {
	a.password = password
	return a
}

// serverUser returns this process's own user. If this process is root, it returns the user
// "postgres", because PostgreSQL refuses to run as root. If there is no such user, it returns the
// user "nobody".
var serverUser = sync.OnceValues(func() (account, error) {
	if os.Geteuid() != 0 {
		return account{uid: os.Getuid(), gid: os.Getgid()}, nil
	}
	return defaultUser()
})

// defaultUser returns the user that runs servers for root.
func defaultUser() (account, error) {
	u, err := user.Lookup("postgres")
	if err != nil {
		u, err = user.Lookup("nobody")
	}
	if err != nil {
		return account{}, fmt.Errorf("pgctl: root cannot run a server, and neither of the users postgres and nobody exists: %w", err)
	}
	return accountOf(u)
}

// accountOf returns the account of a user that root changes to. It includes the
// supplementary groups: on Debian one of them permits the server to read its TLS key.
func accountOf(u *user.User) (account, error) {
	uid, err := strconv.Atoi(u.Uid)
	if err != nil {
		return account{}, err
	}
	gid, err := strconv.Atoi(u.Gid)
	if err != nil {
		return account{}, err
	}
	a := account{uid: uid, gid: gid, change: true}
	groups, err := u.GroupIds()
	if err != nil {
		return a, nil //nolint:nilerr // groups that cannot be read are left out
	}
	for _, g := range groups {
		if n, err := strconv.ParseUint(g, 10, 32); err == nil {
			a.groups = append(a.groups, uint32(n))
		}
	}
	return a, nil
}

// ownerOf returns the account that runs the server of a data directory. If this process is root,
// that is the owner of the directory. Otherwise it is this process's own user.
func ownerOf(dir string) (account, error) {
	if os.Geteuid() != 0 {
		return serverUser()
	}
	return rootsUser(dir)
}

// rootsUser returns the owner of a data directory, for a process that runs as root. If the
// directory is missing or belongs to root, it returns the result of defaultUser.
func rootsUser(dir string) (account, error) {
	info, err := os.Stat(dir)
	if err != nil {
		return defaultUser()
	}
	uid := info.Sys().(*syscall.Stat_t).Uid
	if uid == 0 {
		return defaultUser()
	}
	u, err := user.LookupId(strconv.FormatUint(uint64(uid), 10))
	if err != nil {
		return account{}, fmt.Errorf("pgctl: owner of %s: %w", dir, err)
	}
	return accountOf(u)
}

// MakeTempDir creates a directory for temporary servers. The caller removes it. The server's user
// owns the directory and can reach it. If this process belongs to root, that user cannot reach a
// directory of testing.T.TempDir.
//
// The directory is in the first possible one of these places:
//
//   - $TMPDIR
//   - on Linux, a file system in memory, if it has enough space: it is faster for the thousand files
//     of a data directory
//   - the system's directory for temporary files
//
// If the path of $TMPDIR or of the system's directory is too long for Unix sockets, /tmp is used.
func MakeTempDir(pattern string) (string, error) {
	owner, err := serverUser()
	if err != nil {
		return "", err
	}
	root := tempRoot()
	dir, err := os.MkdirTemp(root, pattern)
	if err != nil {
		return "", err
	}
	if err := errors.Join(os.Chmod(dir, 0o755), owner.own(dir)); err != nil {
		return "", errors.Join(err, os.Remove(dir))
	}
	return dir, nil
}

// tempRoot returns the parent of MakeTempDir's directories.
func tempRoot() string {
	root := os.TempDir()
	switch {
	case os.Getenv("TMPDIR") == "" && memoryIsPlenty():
		return memoryDir
	case len(root) > 50: // sun_path has 104 bytes on macOS
		return "/tmp"
	}
	return root
}

// MakeDir creates a directory that the server's user owns. That user must be able to
// reach the parent directory.
func MakeDir(dir string) error {
	owner, err := serverUser()
	if err != nil {
		return err
	}
	return errors.Join(os.Mkdir(dir, 0o755), owner.own(dir))
}

// WriteFile writes or replaces a file that only the server's user can read.
func WriteFile(path, content string) error {
	owner, err := serverUser()
	if err != nil {
		return err
	}
	return owner.writeFile(path, content)
}

// own makes the server's user the owner of path.
func (a account) own(path string) error {
	if !a.change {
		return nil
	}
	return os.Chown(path, a.uid, a.gid)
}

// mkdir creates dir, accessible only to the server's user. It does not change an existing
// directory.
func (a account) mkdir(dir string) error {
	switch err := os.Mkdir(dir, 0o700); {
	case errors.Is(err, fs.ErrExist):
		return nil
	case err != nil:
		return err
	}
	return a.own(dir)
}

// mkdirAll is like mkdir, and also creates missing parents.
func (a account) mkdirAll(dir string) error {
	if parent := filepath.Dir(dir); parent != dir && !exists(parent) {
		if err := a.mkdirAll(parent); err != nil {
			return err
		}
	}
	return a.mkdir(dir)
}

// writeFile replaces a file atomically, so that the server never reads a part of it.
func (a account) writeFile(path, content string) error {
	return a.replace(path, strings.NewReader(content), 0o600, false)
}

// replace replaces a file atomically by a new one that the server's user owns. It never writes
// through a symbolic link: if path is one, the link itself is replaced. If durable is true, the
// content is on disk when replace returns.
func (a account) replace(path string, content io.Reader, mode fs.FileMode, durable bool) error {
	next, err := os.CreateTemp(filepath.Dir(path), filepath.Base(path)+".new")
	if err != nil {
		return err
	}
	_, err = io.Copy(next, content)
	if a.change {
		err = errors.Join(err, next.Chown(a.uid, a.gid))
	}
	if durable {
		err = errors.Join(err, next.Sync())
	}
	if err = errors.Join(err, next.Chmod(mode), next.Close()); err == nil {
		err = os.Rename(next.Name(), path)
	}
	if err != nil {
		return errors.Join(err, ignoreGone(os.Remove(next.Name())))
	}
	return nil
}

// rewrite replaces the content of an existing file. It keeps the owner, the mode, and a
// symbolic link.
func (a account) rewrite(path, content string) error {
	target, err := filepath.EvalSymlinks(path)
	if err != nil {
		return err
	}
	info, err := os.Stat(target)
	if err != nil {
		return err
	}
	owner := account{}
	if of, ok := info.Sys().(*syscall.Stat_t); ok && os.Geteuid() == 0 {
		owner = account{uid: int(of.Uid), gid: int(of.Gid), change: true}
	}
	return owner.replace(target, strings.NewReader(content), info.Mode().Perm(), false)
}

// prepare makes cmd run as the server's user. It removes the PG* environment variables, because
// they are meant for clients. It keeps PGPASSFILE, because a replica needs it to connect to its
// primary. It sets the locale C, because the package parses error messages.
func (a account) prepare(cmd *exec.Cmd) {
	// An interrupt from the terminal must reach only this process, which then stops the
	// server.
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	if a.change {
		cmd.SysProcAttr.Credential = &syscall.Credential{Uid: uint32(a.uid), Gid: uint32(a.gid), Groups: a.groups}
	}
	for _, kv := range os.Environ() {
		switch {
		case strings.HasPrefix(kv, "PGPASSFILE="):
			cmd.Env = append(cmd.Env, kv)
		case strings.HasPrefix(kv, "PG"), strings.HasPrefix(kv, "LC_"), strings.HasPrefix(kv, "LANG"):
		case a.change && strings.HasPrefix(kv, "HOME="): // libpq fails if it may not look for certificates in $HOME
		default:
			cmd.Env = append(cmd.Env, kv)
		}
	}
	cmd.Env = append(cmd.Env, "LC_ALL=C")
	if a.password != "" {
		cmd.Env = append(cmd.Env, "PGPASSWORD="+a.password)
	}
	if cmd.Dir == "" {
		cmd.Dir = "/" // the server's user may have no access to the caller's directory
	}
}

// output runs a program and returns its standard output. An error includes its standard
// error.
func (a account) output(ctx context.Context, program string, args ...string) (string, error) {
	stdout, _, err := a.run(ctx, program, args...)
	return stdout, err
}

// run is like output, and also returns the standard error.
func (a account) run(ctx context.Context, program string, args ...string) (printed, said string, err error) {
	return runCommand(ctx, a.command(ctx, program, args...))
}

// Command returns a command that runs as the user of the server in dir.
func Command(ctx context.Context, dir, program string, args ...string) (*exec.Cmd, error) {
	owner, err := ownerOf(dir)
	if err != nil {
		return nil, err
	}
	return owner.command(ctx, program, args...), nil
}

// command returns the command for a program that runs as the server's user until ctx
// ends. The end of ctx also kills the children of the program: initdb and pg_rewind start
// servers.
func (a account) command(ctx context.Context, program string, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, program, args...)
	a.prepare(cmd)
	if password, ok := os.LookupEnv("PGPASSWORD"); ok && a.password == "" {
		cmd.Env = append(cmd.Env, "PGPASSWORD="+password) // tools use the same password as this process
	}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	cmd.WaitDelay = time.Second // a child of a killed tool may keep the pipes open
	return cmd
}

// runWithParent runs a program that gets a signal when this process ends, if the system supports
// that. The kernel sends the signal when the thread that started the program ends. So the thread is
// locked until the program ends. The function started gets the process ID.
func runWithParent(ctx context.Context, cmd *exec.Cmd, started func(pid int)) (printed, said string, err error) {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	dieWithParent(cmd.SysProcAttr, syscall.SIGTERM) // initdb then removes its files
	return runStarted(ctx, cmd, started)
}

// runCommand runs cmd. If ctx ends, it also waits for the end of the processes that cmd
// has started.
func runCommand(ctx context.Context, cmd *exec.Cmd) (printed, said string, err error) {
	return runStarted(ctx, cmd, func(int) {})
}

// runStarted is like runCommand, and calls the function started with the process ID.
func runStarted(ctx context.Context, cmd *exec.Cmd, started func(pid int)) (printed, said string, err error) {
	var stdout, stderr bytes.Buffer
	cmd.Stdout, cmd.Stderr = &stdout, &stderr
	waited.RLock()
	if err = cmd.Start(); err == nil {
		started(cmd.Process.Pid)
		err = cmd.Wait()
	}
	waited.RUnlock()
	said = strings.TrimSpace(stderr.String())
	if ctx.Err() != nil {
		if cmd.Process != nil {
			awaitGroup(cmd.Process.Pid)
		}
		return "", said, context.Cause(ctx)
	}
	if err != nil {
		return "", said, fmt.Errorf("%s: %w: %s", filepath.Base(cmd.Path), err, said)
	}
	return stdout.String(), said, nil
}

// awaitGroup kills the remaining processes of a group whose leader has ended, and waits
// until they are gone. They have then closed all their files.
func awaitGroup(leader int) {
	for deadline := time.Now().Add(settleTimeout); syscall.Kill(-leader, syscall.SIGKILL) == nil && time.Now().Before(deadline); {
		reap(-leader) // they may have become children of this process
		time.Sleep(watchInterval)
	}
}
