package pgctl

import (
	"maps"
	"path/filepath"
	"slices"
)

// heldMark separates the operator's command line from the limits that a start has added. It is a
// custom setting, so PostgreSQL accepts it and stores it in postmaster.opts with the others.
const heldMark = "helios.held=on"

// heldArgsLocked returns the arguments that give the server its primary's limits where the settings
// file cannot: postgresql.auto.conf and the command line take precedence over that file, and the last
// argument wins. The operator's values stay where they are, and apply when the primary's are low enough.
func (i *Instance) heldArgsLocked() ([]string, error) {
	above, err := i.aboveOursLocked()
	if err != nil {
		return nil, err
	}
	var held []string
	for _, name := range slices.Sorted(maps.Keys(i.required)) {
		if value, ok := above[name]; ok && limitValue(value) < limitValue(i.required[name]) {
			held = append(held, "-c", name+"="+i.required[name])
		}
	}
	if len(held) == 0 {
		return nil, nil
	}
	return append([]string{"-c", heldMark}, held...), nil
}

// aboveOursLocked returns the settings that take precedence over the settings file.
func (i *Instance) aboveOursLocked() (map[string]string, error) {
	args, err := i.argsLocked()
	if err != nil {
		return nil, err
	}
	set := map[string]string{}
	readConfFile(filepath.Join(i.cfg.Dir, autoConf), set)
	maps.Copy(set, parseArgs(args).set)
	return set, nil
}

// withoutHeld removes the arguments of heldArgsLocked from the command line of an earlier start.
func withoutHeld(args []string) []string {
	if n := slices.Index(args, heldMark); n > 0 {
		return args[:n-1]
	}
	return args
}
