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

	"github.com/heliosdb/helios/internal/companion/confline"
	"github.com/heliosdb/helios/internal/companion/datadir"
	"github.com/heliosdb/helios/internal/companion/disk"
	"github.com/heliosdb/helios/internal/companion/pgconf"
	"github.com/heliosdb/helios/internal/companion/pgctl/account"
	"github.com/heliosdb/helios/internal/companion/pgctl/postmaster"
	"github.com/heliosdb/helios/internal/companion/pgwal"
)

// A cloner replaces the files of a stopped server by a copy of its primary.
type cloner struct {
	allowed cloneSwitch

	user     account.User
	programs *programs
	data     *datadir.Dir
	conf     *pgconf.Files
	pgWAL    *pgwal.Dir
	tools    *toolRunner
}

// replaceByClone makes a copy of the source on the volumes of the server, and replaces the server's
// files when the copy is complete. With opt.Undo it leaves the old files for DropPartialCopy.
func (cl *cloner) replaceByClone(ctx context.Context, opt RejoinOptions, s source, done *Rejoined) error {
	if err := errors.Join(cl.data.FinishClone(), cl.data.DropPartialCopy()); err != nil {
		return err
	}
	keepOld := !done.Was.Empty && (!opt.DropOld || done.Was.Position.LSN == 0)
	var p *clonePlan
	err := cl.allowed.run(ctx, func(ctx context.Context) (err error) {
		opt.tell("cloning: adding up the primary's files")
		if p, err = cl.planClone(ctx, opt, keepOld); err != nil {
			return err
		}
		defer p.watchCopy(ctx, opt)()
		if opt.Command != nil {
			err = cl.copyByCommand(ctx, opt, p, done.Was)
			done.ByCommand = err == nil
			if done.ByCommand {
				return nil
			}
			if err = fmt.Errorf("clone_command: %w", err); ctx.Err() != nil || !opt.Command.Fallback(err) {
				return err
			}
		}
		return cl.copySource(ctx, opt, p)
	})
	if err == nil {
		copied := p.Swaps[0].New
		err = errors.Join(permitAsInside(copied, p.Swaps[0].Dir), cl.copyConfiguration(copied, s, done.Was), disk.SyncDir(copied), p.ListOld())
	}
	if err != nil {
		return errors.Join(err, cl.data.DropPartialCopy())
	}
	FreeSharedMemory(cl.data.Path()) //nolint:errcheck // a leftover of a few bytes must not stop the server
	if err := cl.data.Replace(&p.Replacement); err != nil {
		return err
	}
	done.Occupied = p.occupied
	if keepOld {
		done.Kept = p.Swaps[0].Old
	}
	if opt.Undo && !done.Was.Empty {
		done.undoable = &p.Replacement
		return nil
	}
	return cl.data.DropPartialCopy()
}

// copySource runs pg_basebackup.
func (cl *cloner) copySource(ctx context.Context, opt RejoinOptions, p *clonePlan) error {
	if err := cl.data.PrepareCopy(&p.Replacement, p.apart); err != nil {
		return err
	}
	args := append([]string{
		"--pgdata", p.Swaps[0].New, "--dbname", ForLibpq(opt.Source, p.programs.Major()), "--wal-method", "stream", "--checkpoint", "fast",
		"--no-password", // by default it asks again and again, even without a terminal
	}, p.args...)
	if opt.MaxRate > 0 {
		args = append(args, "--max-rate", strconv.Itoa(opt.MaxRate))
	}
	_, err := cl.tools.runTool(ctx, opt.Password, p.programs.Program("pg_basebackup"), nil, args...)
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

// copyConfiguration gives a copy the configuration of this server: the files from its data
// directory. A new server gets the configuration of the source.
func (cl *cloner) copyConfiguration(copied string, s source, was LocalData) error {
	if !was.Empty || cl.data.Former() != "" {
		if err := cl.conf.CopyOwnConfiguration(copied); err != nil {
			return err
		}
	} else if err := cl.dropSettings(copied); err != nil {
		return err
	}
	outside, err := cl.conf.ConfigFile()
	if err != nil {
		return err
	}
	if inside, err := postmaster.SameDir(filepath.Dir(outside), cl.data.Path()); err == nil && !inside {
		return nil // the configuration is outside the data directory
	}
	if s.config != nil {
		return errors.Join(
			cl.user.WriteFile(filepath.Join(copied, "postgresql.conf"), s.config.text()),
			cl.user.WriteFile(filepath.Join(copied, "pg_hba.conf"), s.config.hba),
			cl.user.WriteFile(filepath.Join(copied, "pg_ident.conf"), s.config.user),
			cl.writeIfMissing(filepath.Join(copied, pgconf.AutoConf), ""),
		)
	}
	var conf strings.Builder
	conf.WriteString("# The source had no postgresql.conf in its data directory.\n")
	for _, name := range slices.Sorted(maps.Keys(s.settings)) {
		fmt.Fprintf(&conf, "%s = %s\n", name, confline.Quote(s.settings[name]))
	}
	return errors.Join(
		cl.writeIfMissing(filepath.Join(copied, "postgresql.conf"), conf.String()),
		cl.writeIfMissing(filepath.Join(copied, "pg_hba.conf"), minimalAccess),
		cl.writeIfMissing(filepath.Join(copied, "pg_ident.conf"), ""),
		cl.writeIfMissing(filepath.Join(copied, pgconf.AutoConf), ""),
	)
}

// minimalAccess admits the server's own user, and users with a password.
const minimalAccess = `# The source had no pg_hba.conf in its data directory.
local all all peer
host all all all scram-sha-256
host replication all all scram-sha-256
`

func (cl *cloner) writeIfMissing(path, content string) error {
	if _, err := os.Stat(path); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return cl.user.WriteFile(path, content)
}

// dropSettings removes the settings file of the source from a copy.
func (cl *cloner) dropSettings(copied string) error {
	if err := disk.RemoveFile(filepath.Join(copied, datadir.SettingsFile)); err != nil && !disk.Gone(err) {
		return err
	}
	return nil
}
