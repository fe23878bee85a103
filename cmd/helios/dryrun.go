package main

import (
	"context"
	"flag"
	"fmt"
	"io"
	"strings"

	"github.com/heliosdb/helios/cmd/helios/internal/cli"
	"github.com/heliosdb/helios/server/api"
)

// dryRunFlag declares --dry-run.
func dryRunFlag(fs *flag.FlagSet) *bool {
	return fs.Bool("dry-run", false, "print the steps, and change nothing")
}

// sendDryRun sends a dry run and prints its steps. If there is no leader, it asks again until the
// time of --timeout has passed.
func (c *companion) sendDryRun(ctx context.Context, w io.Writer, ask func() (*api.Plan, error)) error {
	plan, err := repeat(ctx, c.timeout, lacksLeader, ask)
	switch {
	case err != nil:
		return err
	case c.asJSON:
		return cli.WriteJSON(w, plan)
	}
	var text strings.Builder
	for i, step := range plan.Steps {
		fmt.Fprintf(&text, "%d. %s\n", i+1, step)
	}
	if len(plan.Steps) == 0 {
		text.WriteString("there is nothing to do\n")
	}
	_, err = fmt.Fprintf(cli.PlainText(w), "%sdry run: nothing was changed\n", text.String())
	return err
}
