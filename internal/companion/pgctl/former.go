package pgctl

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
)

// The former data is the data that a server had before a major upgrade. It is kept on its volumes until
// the upgrade is finished or rolled back. Tablespaces do not move: each major version has its own
// subdirectory there (TABLESPACE_VERSION_DIRECTORY in relpath.h).

// formerFile is the file in Config.State that describes the former data. It is written before the first
// file moves, and removed after the last one is gone.
const formerFile = "former"

// former is the content of formerFile.
type former struct {
	Major int    `json:"major"`
	Swaps []swap `json:"swaps"` // their directories Old have the files; the first one is for the data directory
}

// readFormer returns the content of formerFile. It has no swaps if there is no such file.
func (i *Instance) readFormer() (f former, err error) {
	path := filepath.Join(i.cfg.State, formerFile)
	text, err := os.ReadFile(path)
	if err != nil {
		return f, ignoreGone(err)
	}
	if json.Unmarshal(text, &f) != nil || len(f.Swaps) == 0 {
		return former{}, fmt.Errorf("%s is damaged; remove it, and the data of the previous major version", path)
	}
	return f, nil
}

// Former returns the directory with the data from before a major upgrade; "" if there is none.
func (i *Instance) Former() string {
	f, _ := i.readFormer() // the methods that change the former data report the error
	if len(f.Swaps) == 0 || !hasEntry(f.Swaps[0].Old, versionFile) {
		return ""
	}
	return f.Swaps[0].Old
}

// configuredDir returns the directory with the server's own configuration files. That is the former data
// until the server is cloned.
func (i *Instance) configuredDir() string {
	if dir := i.Former(); dir != "" && !hasEntry(i.cfg.Dir, versionFile) {
		return dir
	}
	return i.cfg.Dir
}

// versionDirs returns the directories of a major version in the tablespaces of a data directory.
func versionDirs(dir string, major int) (found []string) {
	for link, place := range linksOf(dir) {
		names, _ := entries(place) // the tools report a directory that cannot be read
		for _, name := range names {
			if link != walLink && isVersionDir(name, major) {
				found = append(found, filepath.Join(place, name))
			}
		}
	}
	return found
}

// formerTablespaces returns the directories of the former data in tablespaces.
func (i *Instance) formerTablespaces() []string {
	dir := i.Former()
	if dir == "" {
		return nil
	}
	return versionDirs(dir, dataMajor(dir))
}

func removeAll(paths []string) (errs error) {
	for _, path := range paths {
		errs = errors.Join(errs, os.RemoveAll(path))
	}
	return errs
}

// wholeReplacement returns a replacement of the data directory and of pg_wal, without its lists of names.
func (i *Instance) wholeReplacement(keepOld bool) *replacement {
	r := &replacement{Swaps: []swap{i.dataSwap(keepOld)}, KeepOld: keepOld}
	if dir := i.walDir(); dir != "" && hasEntry(i.cfg.Dir, walLink) {
		r.Swaps = append(r.Swaps, i.placeSwap(dir, walLink, keepOld))
	}
	return r
}

// replaceKeepingFormer carries out r, and makes the present files the former data.
func (i *Instance) replaceKeepingFormer(r *replacement) error {
	f := former{Major: dataMajor(i.cfg.Dir), Swaps: r.Swaps}
	for n, s := range r.Swaps {
		if dir, name := filepath.Split(s.Old); !strings.HasPrefix(name, insidePrefix) { // keptInside needs the usual name
			at := strings.LastIndex(name, keptName)
			r.Swaps[n].Old = fmt.Sprintf("%s%spg%d-%s", dir, name[:at], f.Major, name[at+len(keptName):])
		}
	}
	text, err := json.Marshal(f)
	if err := errors.Join(err, r.listOld(), i.noteLinks()); err != nil {
		return err
	}
	if err := i.writeState(formerFile, string(text)); err != nil {
		return err
	}
	return i.replace(r)
}

// changeFiles calls change while no other method uses the files of the stopped server.
func (i *Instance) changeFiles(ctx context.Context, change func() error) error {
	i.control.Lock()
	defer i.control.Unlock()
	if err := i.awaitIdle(ctx); err != nil {
		return i.failed(err)
	}
	if err := i.finishClone(); err != nil {
		return i.failed(err)
	}
	return i.failed(errors.Join(change(), i.dropPartialCopy()))
}

// SetAside makes the data of a stopped server the former data. The data directory is then empty. The
// next clone gets the configuration files of the former data.
func (i *Instance) SetAside(ctx context.Context) error {
	return i.changeFiles(ctx, func() error {
		if dir := i.Former(); dir != "" {
			return fmt.Errorf("%s has the data of an earlier upgrade; remove it", dir)
		}
		r := i.wholeReplacement(true)
		if err := i.prepareCopy(r, nil); err != nil {
			return err
		}
		return i.replaceKeepingFormer(r)
	})
}

// RestoreFormer gives a stopped server its former data back. Without former data, it empties the data
// directory. If keep is true, the present files are kept, and it returns their directory.
func (i *Instance) RestoreFormer(ctx context.Context, keep bool) (kept string, err error) {
	err = i.changeFiles(ctx, func() error {
		f, err := i.readFormer()
		if err != nil {
			return err
		}
		r := i.wholeReplacement(keep)
		if i.Former() == "" {
			err = i.prepareCopy(r, nil)
		} else {
			r.Swaps = []swap{r.Swaps[0]}
			for _, s := range f.Swaps[1:] {
				r.Swaps = append(r.Swaps, i.placeSwap(s.Dir, s.Link, keep))
			}
			for n, s := range f.Swaps {
				r.Swaps[n].New = s.Old
			}
		}
		if major := dataMajor(i.cfg.Dir); keep {
			kept = r.Swaps[0].Old
		} else if major != f.Major {
			err = errors.Join(err, removeAll(versionDirs(i.cfg.Dir, major)))
		}
		if err := errors.Join(err, r.listOld()); err != nil {
			return err
		}
		return i.replace(r)
	})
	if err != nil {
		return "", err
	}
	return kept, i.DropFormer()
}

// DropFormer deletes the former data, or what an interrupted call has left of it. The server may run.
func (i *Instance) DropFormer() error {
	f, err := i.readFormer()
	if err != nil || len(f.Swaps) == 0 {
		return i.failed(err)
	}
	if exists(filepath.Join(i.cfg.State, replacementFile)) { // it may be moving the former data
		return i.failed(errors.New("the data directory is being replaced"))
	}
	var dirs []string
	if dataMajor(i.cfg.Dir) != f.Major {
		dirs = versionDirs(f.Swaps[0].Old, f.Major)
	}
	for _, s := range f.Swaps {
		dirs = append(dirs, s.Old)
	}
	if err := removeAll(dirs); err != nil {
		return i.failed(err)
	}
	return i.failed(errors.Join(os.Remove(filepath.Join(i.cfg.State, formerFile)), syncDir(i.cfg.State)))
}

// copyOwnConfiguration gives new files the configuration of this server, and its last command line. Links
// such as server.crt stay links.
func (i *Instance) copyOwnConfiguration(to string) error {
	from := i.configuredDir()
	all, err := os.ReadDir(from)
	if err != nil {
		return err
	}
	for _, e := range all {
		target, notLink := os.Readlink(filepath.Join(from, e.Name()))
		if info, missing := os.Stat(filepath.Join(from, e.Name())); notLink == nil && missing == nil && (info.Mode().IsRegular() || !isServerDir(e.Name())) {
			err = errors.Join(err, setLink(filepath.Join(to, e.Name()), target))
		}
	}
	return errors.Join(err, i.copyConfigFiles(from, to), ignoreGone(i.installFile(filepath.Join(from, optsFile), filepath.Join(to, optsFile))))
}

// optsFile has the last command line of a server, and so the location of its configuration.
const optsFile = "postmaster.opts"
