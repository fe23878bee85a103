package main

import (
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"io"
	"runtime"
	"runtime/debug"

	"github.com/heliosdb/helios/cmd/helios/internal/cli"
)

// versionCommand prints the version of this program.
func versionCommand() cli.Command {
	return cli.Command{
		Name:    "version",
		Summary: "print the version of this program",
		About:   "The revision is known if the binary was built inside a checkout of its sources.",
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

// build describes the source of a binary.
type build struct {
	Version  string `json:"version"`            // of the module; (devel) if not built from a release
	Revision string `json:"revision,omitempty"` // of the checkout
	Modified bool   `json:"modified,omitempty"` // true if the checkout had local changes
	Time     string `json:"time,omitempty"`     // of the revision, RFC 3339
	Go       string `json:"go"`
	OS       string `json:"os"`
	Arch     string `json:"arch"`
}

// buildOf converts the build information of the linker; ok is false if there is none.
func buildOf(info *debug.BuildInfo, ok bool) build {
	b := build{Version: "(unknown)", Go: runtime.Version(), OS: runtime.GOOS, Arch: runtime.GOARCH}
	if !ok {
		return b
	}
	if info.Main.Version != "" {
		b.Version = info.Main.Version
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

// write writes b on one line.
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
	_, err := fmt.Fprintf(w, "helios %s%s, %s on %s/%s\n", b.Version, revision, b.Go, b.OS, b.Arch)
	return err
}
