package pgctl

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/heliosdb/helios/internal/companion/datadir"
	"github.com/heliosdb/helios/internal/companion/disk"
)

// A Seed is what [Instance.Create] adds to the result of initdb.
type Seed struct {
	Options    []string          // of initdb; --no-data-checksums is accepted for every version
	Files      map[string]string // content of files in the data directory, by name
	Statements []string          // run in the database postgres; none may contain a line break
}

// Create is like [Instance.Init], but the data directory gets the server only when it is complete,
// with the seed and the settings given to Configure. So Create may be repeated after an interruption
// at any point. The directory must be missing or empty. It may be a mount point, and its pg_wal may be
// a mount point or a link to an empty directory.
func (i *Instance) Create(ctx context.Context, seed Seed) error {
	i.control.Lock()
	defer i.control.Unlock()
	if err := i.AwaitTools(ctx); err != nil {
		return err
	}
	if err := errors.Join(i.data.FinishClone(), datadir.CheckEmpty(i.cfg.Dir)); err != nil {
		return i.failed(err)
	}
	return i.failed(errors.Join(i.create(ctx, seed), i.data.DropPartialCopy()))
}

// initdbArgs returns the options after the defaults, which they override. The server's messages are in
// English, because package pglog reads them. initdb enables checksums by itself, and knows
// --no-data-checksums, from PostgreSQL 18 on.
func initdbArgs(options []string, major int) []string {
	const without = "--no-data-checksums"
	args := append([]string{"--lc-messages=C"}, options...)
	switch {
	case !slices.Contains(args, without):
		return append(args, "--data-checksums")
	case major < 18:
		return slices.DeleteFunc(args, func(arg string) bool { return arg == without })
	}
	return args
}

func (i *Instance) create(ctx context.Context, seed Seed) error {
	r := &datadir.Replacement{Swaps: []datadir.Swap{i.data.DataSwap(false)}}
	args := initdbArgs(seed.Options, i.Binaries().Major())
	if dir := i.data.WALPlace(); dir != "" && disk.HasEntry(i.cfg.Dir, datadir.WALLink) { // a former place may contain WAL
		r.Swaps = append(r.Swaps, i.data.PlaceSwap(dir, datadir.WALLink, false))
		args = append(args, "--waldir", r.Swaps[1].New)
	}
	if err := errors.Join(r.ListOld(), i.data.PrepareCopy(r, nil)); err != nil {
		return err
	}
	made := r.Swaps[0].New
	if err := i.initdb(ctx, made, args...); err != nil {
		return err
	}
	if len(seed.Statements) > 0 {
		input := strings.NewReader(strings.Join(seed.Statements, "\n") + "\n")
		_, err := i.tools.runTool(ctx, "", i.Binaries().Program("postgres"), input, "--single", "-D", made, "-c", "exit_on_error=on", "postgres")
		if err != nil {
			return err
		}
	}
	write := func(name, text string) error {
		return i.user.Replace(filepath.Join(made, name), strings.NewReader(text), 0o600, true)
	}
	err := errors.Join(write(datadir.SettingsFile, i.conf.FirstSettings()), os.Chmod(r.Swaps[0].Dir, 0o700))
	for name, text := range seed.Files {
		err = errors.Join(err, write(name, text))
	}
	if err := errors.Join(err, disk.SyncDir(made)); err != nil {
		return err
	}
	return i.data.Replace(r)
}
