package pgctl

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"github.com/heliosdb/helios/internal/companion/confline"
	"github.com/heliosdb/helios/internal/companion/pgctl/postmaster"
)

const (
	// cloneSuffix is the suffix of the directory in which a copy is made.
	cloneSuffix = ".clone"
	// keptName begins the name of a directory with old files that are kept.
	keptName = "diverged-"
	// oldSuffix and cloneMark belong to the way in which earlier releases replace a data directory. The
	// old directory has the path of the copy with oldSuffix for a moment. cloneMark is a file in a
	// complete copy, with the path to which the old directory is moved.
	oldSuffix = ".old"
	cloneMark = "pgctl.clone"
)

// replaceByClone makes a copy of the source on the volumes of the server, and replaces the server's
// files when the copy is complete. With opt.Undo it leaves the old files for dropPartialCopy.
func (i *Instance) replaceByClone(ctx context.Context, opt RejoinOptions, s source, done *Rejoined) error {
	if err := errors.Join(i.finishClone(), i.dropPartialCopy()); err != nil {
		return err
	}
	keepOld := !done.Was.Empty && (!opt.DropOld || done.Was.Position.LSN == 0)
	var p *clonePlan
	err := i.clones.run(ctx, func(ctx context.Context) (err error) {
		if p, err = i.planClone(ctx, opt, keepOld); err != nil {
			return err
		}
		if opt.Command != nil {
			err = i.copyByCommand(ctx, opt, p, done.Was)
			done.ByCommand = err == nil
			if done.ByCommand {
				return nil
			}
			if err = fmt.Errorf("clone_command: %w", err); ctx.Err() != nil || !opt.Command.Fallback(err) {
				return err
			}
		}
		return i.copySource(ctx, opt, p)
	})
	if err == nil {
		copied := p.Swaps[0].New
		err = errors.Join(permitAsInside(copied, p.Swaps[0].Dir), i.copyConfiguration(copied, s, done.Was), syncDir(copied), p.listOld())
	}
	if err != nil {
		return errors.Join(err, i.dropPartialCopy())
	}
	FreeSharedMemory(i.cfg.Dir) //nolint:errcheck // a leftover of a few bytes must not stop the server
	if err := i.replace(&p.replacement); err != nil {
		return err
	}
	done.Occupied = p.occupied
	if keepOld {
		done.Kept = p.Swaps[0].Old
	}
	if opt.Undo && !done.Was.Empty {
		done.undoable = &p.replacement
		return nil
	}
	return i.dropPartialCopy()
}

// copySource runs pg_basebackup.
func (i *Instance) copySource(ctx context.Context, opt RejoinOptions, p *clonePlan) error {
	if err := i.prepareCopy(&p.replacement, p.apart); err != nil {
		return err
	}
	args := append([]string{
		"--pgdata", p.Swaps[0].New, "--dbname", opt.Source, "--wal-method", "stream", "--checkpoint", "fast",
		"--no-password", // by default it asks again and again, even without a terminal
	}, p.args...)
	if opt.MaxRate > 0 {
		args = append(args, "--max-rate", strconv.Itoa(opt.MaxRate))
	}
	_, err := i.runTool(ctx, opt.Password, p.programs.Program("pg_basebackup"), nil, args...)
	return err
}

// prepareCopy creates the empty directories for the new files of a replacement, and those in more.
// This process creates them, because a tool runs as the server's user, who may lack the permission.
func (i *Instance) prepareCopy(r *replacement, more []string) error {
	if err := errors.Join(i.dropPartialCopy(), i.user.Claim(r.Swaps[0].Dir)); err != nil {
		return err
	}
	dirs := slices.Clone(more)
	for _, s := range r.Swaps {
		dirs = append(dirs, s.New)
	}
	err := i.notePlaces(dirs)
	for _, dir := range dirs {
		err = errors.Join(err, i.user.MkdirAll(dir))
	}
	return err
}

// permitAsInside gives the data directory dir the permissions of the subdirectories of a copy. They have
// the permissions of the source, where the group may or may not read the data. PostgreSQL creates new
// files with the permissions of the data directory.
func permitAsInside(copied, dir string) error {
	info, err := os.Stat(filepath.Join(copied, "base"))
	if err != nil {
		return err
	}
	return os.Chmod(dir, info.Mode().Perm())
}

// realDir returns the path of the data directory without links. A copy is made near that path, so
// that the copy is on the same disk, and the links stay. realDir also follows a link whose target is
// missing, because the target is missing for a moment while two directories are exchanged.
func (i *Instance) realDir() string {
	dir := i.cfg.Dir
	if target, err := os.Readlink(dir); err == nil && !exists(dir) {
		if !filepath.IsAbs(target) {
			target = filepath.Join(filepath.Dir(dir), target)
		}
		dir = target
	}
	return resolved(dir)
}

// resolved returns a path with its links resolved, or the path itself if that fails.
func resolved(path string) string {
	if target, err := filepath.EvalSymlinks(path); err == nil {
		return target
	}
	return path
}

// copyConfiguration gives a copy the configuration of this server: the files from its data
// directory. A new server gets the configuration of the source.
func (i *Instance) copyConfiguration(copied string, s source, was LocalData) error {
	if !was.Empty || i.Former() != "" {
		if err := i.copyOwnConfiguration(copied); err != nil {
			return err
		}
	} else if err := i.dropSettings(copied); err != nil {
		return err
	}
	i.mu.Lock()
	outside, err := i.configFileLocked()
	i.mu.Unlock()
	if err != nil {
		return err
	}
	if inside, err := postmaster.SameDir(filepath.Dir(outside), i.cfg.Dir); err == nil && !inside {
		return nil // the configuration is outside the data directory
	}
	if s.config != nil {
		return errors.Join(
			i.user.WriteFile(filepath.Join(copied, "postgresql.conf"), s.config.text()),
			i.user.WriteFile(filepath.Join(copied, "pg_hba.conf"), s.config.hba),
			i.user.WriteFile(filepath.Join(copied, "pg_ident.conf"), s.config.user),
			i.writeIfMissing(filepath.Join(copied, autoConf), ""),
		)
	}
	var conf strings.Builder
	conf.WriteString("# The source had no postgresql.conf in its data directory.\n")
	for _, name := range slices.Sorted(maps.Keys(s.settings)) {
		fmt.Fprintf(&conf, "%s = %s\n", name, confline.Quote(s.settings[name]))
	}
	return errors.Join(
		i.writeIfMissing(filepath.Join(copied, "postgresql.conf"), conf.String()),
		i.writeIfMissing(filepath.Join(copied, "pg_hba.conf"), minimalAccess),
		i.writeIfMissing(filepath.Join(copied, "pg_ident.conf"), ""),
		i.writeIfMissing(filepath.Join(copied, autoConf), ""),
	)
}

// minimalAccess admits the server's own user, and users with a password.
const minimalAccess = `# The source had no pg_hba.conf in its data directory.
local all all peer
host all all all scram-sha-256
host replication all all scram-sha-256
`

func (i *Instance) writeIfMissing(path, content string) error {
	if _, err := os.Stat(path); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return i.user.WriteFile(path, content)
}

// dropSettings removes the settings file of the source from a copy.
func (i *Instance) dropSettings(copied string) error {
	if err := os.Remove(filepath.Join(copied, settingsFile)); err != nil && !gone(err) {
		return err
	}
	return nil
}

// finishClone completes a replacement of the data directory that a crash has interrupted, also one
// that an earlier release has begun.
func (i *Instance) finishClone() error {
	if err := i.finishReplacement(); err != nil {
		return err
	}
	dir := i.realDir()
	copied := dir + cloneSuffix
	kept, err := os.ReadFile(filepath.Join(dir, cloneMark))
	if gone(err) {
		if _, err := os.Stat(filepath.Join(copied, cloneMark)); err != nil {
			return ignoreGone(err)
		}
		if err := exchange(copied, dir); err != nil {
			return err
		}
		kept, err = os.ReadFile(filepath.Join(dir, cloneMark))
	}
	if err != nil {
		return err
	}
	if len(kept) > 0 {
		for _, old := range []string{copied, copied + oldSuffix} {
			if err := ignoreGone(os.Rename(old, string(kept))); err != nil {
				return err
			}
		}
	}
	err = errors.Join(os.Remove(filepath.Join(dir, cloneMark)), i.setBroken(false))
	return errors.Join(err, syncDir(dir), syncDir(filepath.Dir(dir)))
}

// ignoreGone returns nil if err means that a file does not exist.
func ignoreGone(err error) error {
	if gone(err) {
		return nil
	}
	return err
}

// exchange swaps the names of two directories. If the target is empty or missing, exchange only renames
// the other directory.
func exchange(from, to string) error {
	if syscall.Rename(from, to) == nil { // os.Rename refuses to replace a directory
		return nil
	}
	// A crash between these steps leaves no data directory. finishClone repairs that.
	aside := from + oldSuffix
	return errors.Join(os.Rename(to, aside), os.Rename(from, to), os.Rename(aside, from))
}

// gone reports whether an error means that a file does not exist.
func gone(err error) bool { return errors.Is(err, fs.ErrNotExist) }
