package account

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/heliosdb/helios/internal/companion/disk"
	"github.com/heliosdb/helios/internal/companion/pgctl/postmaster"
)

// User is the user that runs the server and owns its files.
type User struct {
	UID, GID int
	groups   []uint32 // supplementary
	change   bool     // true: this process is root, and starts programs as this user
	password string   // for tools that connect to a server
}

// WithPassword returns the account with the password that its tools use for connections.
func (a User) WithPassword(password string) User {
	a.password = password
	return a
}

// Server returns the account under which PostgreSQL runs: that of this process, unless it is root.
// PostgreSQL refuses to run as root, so root gets the account postgres, or nobody if that is missing.
var Server = sync.OnceValues(func() (User, error) {
	if os.Geteuid() != 0 {
		return User{UID: os.Getuid(), GID: os.Getgid()}, nil
	}
	return defaultUser()
})

// defaultUser returns the user that runs servers for root.
func defaultUser() (User, error) {
	u, err := user.Lookup("postgres")
	if err != nil {
		u, err = user.Lookup("nobody")
	}
	if err != nil {
		return User{}, fmt.Errorf("pgctl: root cannot run a server, and neither of the users postgres and nobody exists: %w", err)
	}
	return accountOf(u)
}

// accountOf returns the account of a user that root changes to. It includes the
// supplementary groups: on Debian one of them permits the server to read its TLS key.
func accountOf(u *user.User) (User, error) {
	uid, err := strconv.Atoi(u.Uid)
	if err != nil {
		return User{}, err
	}
	gid, err := strconv.Atoi(u.Gid)
	if err != nil {
		return User{}, err
	}
	a := User{UID: uid, GID: gid, change: true}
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

// OwnerOf returns the account that runs the server of a data directory. If this process is root,
// that is the owner of the directory, or the user of [Server] if the directory is missing or belongs
// to root. Otherwise it is this process's own user.
func OwnerOf(dir string) (User, error) {
	if os.Geteuid() != 0 {
		return Server()
	}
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
		return User{}, fmt.Errorf("pgctl: owner of %s: %w", dir, err)
	}
	return accountOf(u)
}

// Own makes the server's user the owner of path.
func (a User) Own(path string) error {
	if !a.change {
		return nil
	}
	return os.Chown(path, a.UID, a.GID)
}

// OwnFile is like Own, for an open file.
func (a User) OwnFile(f *os.File) error {
	if !a.change {
		return nil
	}
	return f.Chown(a.UID, a.GID)
}

// Mkdir creates dir, accessible only to the server's user. It does not change an existing
// directory.
func (a User) Mkdir(dir string) error {
	switch err := os.Mkdir(dir, 0o700); {
	case errors.Is(err, fs.ErrExist):
		return nil
	case err != nil:
		return err
	}
	return a.Own(dir)
}

// MkdirAll is like Mkdir, and also creates missing parents.
func (a User) MkdirAll(dir string) error {
	parent := filepath.Dir(dir)
	if _, err := os.Stat(parent); err != nil && parent != dir {
		if err := a.MkdirAll(parent); err != nil {
			return err
		}
	}
	return a.Mkdir(dir)
}

// WriteFile replaces a file atomically, so that the server never reads a part of it, and a loss of power leaves the
// old content or the new one.
func (a User) WriteFile(path, content string) error {
	return a.Replace(path, strings.NewReader(content), 0o600, true)
}

// Replace replaces a file atomically by a new one that the server's user owns. It never writes
// through a symbolic link: if path is one, the link itself is replaced. If durable is true, the
// content is on disk when Replace returns.
func (a User) Replace(path string, content io.Reader, mode fs.FileMode, durable bool) error {
	next, err := os.CreateTemp(filepath.Dir(path), filepath.Base(path)+".new")
	if err != nil {
		return err
	}
	_, err = io.Copy(next, content)
	err = errors.Join(err, a.OwnFile(next))
	if durable {
		err = errors.Join(err, next.Sync())
	}
	if err = errors.Join(err, next.Chmod(mode), next.Close()); err == nil {
		err = disk.RenameFile(next.Name(), path)
	}
	if err != nil {
		disk.RemoveFile(next.Name()) //nolint:errcheck // the first error is the cause
	}
	return err
}

// Rewrite replaces the content of an existing file durably. It keeps the owner, the mode, and a
// symbolic link.
func (a User) Rewrite(path, content string) error {
	target, err := filepath.EvalSymlinks(path)
	if err != nil {
		return err
	}
	info, err := os.Stat(target)
	if err != nil {
		return err
	}
	owner := User{}
	if of, ok := info.Sys().(*syscall.Stat_t); ok && os.Geteuid() == 0 {
		owner = User{UID: int(of.Uid), GID: int(of.Gid), change: true}
	}
	return owner.Replace(target, strings.NewReader(content), info.Mode().Perm(), true)
}

// Prepare makes cmd run as the server's user. It removes the PG* environment variables, because
// they are meant for clients. It keeps PGPASSFILE, because a replica needs it to connect to its
// primary, and the options of pgBackRest. It sets the locale C, because the package parses error messages.
func (a User) Prepare(cmd *exec.Cmd) {
	// An interrupt from the terminal must reach only this process, which then stops the
	// server.
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	if a.change {
		cmd.SysProcAttr.Credential = &syscall.Credential{Uid: uint32(a.UID), Gid: uint32(a.GID), Groups: a.groups}
	}
	for _, kv := range os.Environ() {
		switch {
		case strings.HasPrefix(kv, "PGPASSFILE="), strings.HasPrefix(kv, "PGBACKREST_"): // for archive_command and its kin
			cmd.Env = append(cmd.Env, kv)
		case strings.HasPrefix(kv, "PG"), strings.HasPrefix(kv, "LC_"), strings.HasPrefix(kv, "LANG"):
		case strings.HasPrefix(kv, "NOTIFY_SOCKET="): // PostgreSQL would report its own state to systemd as that of the companion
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

// Output runs a program and returns its standard output. An error includes its standard
// error.
func (a User) Output(ctx context.Context, program string, args ...string) (string, error) {
	stdout, _, err := postmaster.Run(ctx, a.Command(ctx, program, args...))
	return stdout, err
}

// Command returns the command for a program that runs as the server's user until ctx
// ends. The end of ctx also kills the children of the program: initdb and pg_rewind start
// servers.
func (a User) Command(ctx context.Context, program string, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, program, args...)
	a.Prepare(cmd)
	if password, ok := os.LookupEnv("PGPASSWORD"); ok && a.password == "" {
		cmd.Env = append(cmd.Env, "PGPASSWORD="+password) // tools use the same password as this process
	}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	cmd.WaitDelay = time.Second // a child of a killed tool may keep the pipes open
	return cmd
}

// Claim creates the data directory if it is missing. PostgreSQL starts only in a directory that its
// user owns (checkDataDir in miscinit.c).
func (a User) Claim(dir string) error {
	if err := a.Mkdir(dir); err != nil {
		return err
	}
	info, err := os.Stat(dir)
	if err != nil || int(info.Sys().(*syscall.Stat_t).Uid) == a.UID {
		return err
	}
	if a.change {
		return a.Own(dir)
	}
	return fmt.Errorf("%s does not belong to the user of PostgreSQL; use a new directory below it, or run: chown %d %[1]s", dir, a.UID)
}
