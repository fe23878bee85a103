package main

import (
	"cmp"
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"io"
	"maps"
	"runtime"
	"runtime/debug"
	"slices"
	"strings"

	"github.com/heliosdb/helios/cmd/helios/internal/cli"
)

// versionCommand prints the version of this program.
func versionCommand() cli.Command {
	return cli.Command{
		Name:    "version",
		Summary: "print the version of this program",
		About:   "The revision is known if the binary was built inside a checkout of its sources.\nThe other modules of helios follow, one on each line. They can be older than the command.",
		Flags: func(fs *flag.FlagSet) cli.Action {
			asJSON := fs.Bool("json", false, "print a JSON object")
			return func(_ context.Context, s cli.Streams, args []string) error {
				if len(args) > 0 {
					return cli.UsageError("version: takes no arguments", "helios help version")
				}
				return buildOf(debug.ReadBuildInfo()).write(s.Out, *asJSON)
			}
		},
	}
}

// packaged is the version of the package that has this binary. scripts/packages sets it with the linker.
var packaged string

// build describes the source of a binary.
type build struct {
	Version  string `json:"version"`            // of the module; (devel) if not built from a release
	Revision string `json:"revision,omitempty"` // of the checkout
	Modified bool   `json:"modified,omitempty"` // true if the checkout had local changes
	Time     string `json:"time,omitempty"`     // of the revision, RFC 3339
	Go       string `json:"go"`
	OS       string `json:"os"`
	Arch     string `json:"arch"`
	// Modules are the versions of the other modules of helios, by path.
	Modules map[string]string `json:"modules,omitempty"`
}

// buildOf converts the build information of the linker; ok is false if there is none.
func buildOf(info *debug.BuildInfo, ok bool) build {
	b := build{Version: "(unknown)", Go: runtime.Version(), OS: runtime.GOOS, Arch: runtime.GOARCH}
	if !ok {
		return b
	}
	b.Version = cmp.Or(packaged, info.Main.Version, b.Version)
	b.Modules = map[string]string{}
	for _, m := range info.Deps {
		if strings.HasPrefix(m.Path+"/", "github.com/heliosdb/helios/") {
			b.Modules[m.Path] = cmp.Or(m.Replace, m).Version
		}
	}
	for _, setting := range info.Settings {
		switch setting.Key {
		case "vcs.revision":
			b.Revision = setting.Value
		case "vcs.modified":
			b.Modified = setting.Value == "true"
		case "vcs.time":
			b.Time = setting.Value
		}
	}
	return b
}

// write writes a line for the command and one for each module, or one JSON object.
func (b build) write(w io.Writer, asJSON bool) error {
	if asJSON {
		return json.NewEncoder(w).Encode(b)
	}
	revision := ""
	if b.Revision != "" {
		revision = " revision " + b.Revision[:min(len(b.Revision), 12)]
	}
	if b.Modified {
		revision += " with changes"
	}
	lines := []string{fmt.Sprintf("helios %s%s, %s on %s/%s", b.Version, revision, b.Go, b.OS, b.Arch)}
	for _, path := range slices.Sorted(maps.Keys(b.Modules)) {
		lines = append(lines, "  "+path+" "+b.Modules[path])
	}
	_, err := fmt.Fprintln(w, strings.Join(lines, "\n"))
	return err
}
