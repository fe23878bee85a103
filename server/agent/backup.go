package agent

import (
	"context"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/heliosdb/helios/internal/companion/pgctl"
	"github.com/heliosdb/helios/internal/relay/replication"
	"github.com/heliosdb/helios/server/internal/pgconfig"
)

// renewBackup recovers a restored backup, and gives it the identity of a new cluster. The server is
// stopped afterwards.
func (fo *founder) renewBackup(ctx context.Context) error {
	r, err := fo.renewal()
	if err != nil {
		return err
	}
	r.Progress = func(line string) { fo.log.InfoContext(ctx, "the recovery of the backup continues", "postgres", line) }
	b := fo.pg.Backup()
	fo.log.InfoContext(ctx, "the data directory is a restored backup: making it a new cluster", "recovery", b.Recovery, "log", fo.pg.Log(),
		"removed_settings", strings.Join(slices.Sorted(maps.Keys(b.Dropped)), ","))
	done, err := fo.pg.Renew(ctx, r)
	if err != nil {
		return err
	}
	fo.log.InfoContext(ctx, "the backup is recovered, and has a new system identifier", "last_commit", done.LastCommit)
	if done.Subscriptions != "" {
		fo.log.WarnContext(ctx, "the subscriptions of the restored backup were disabled", "subscriptions", done.Subscriptions)
	}
	fo.log.WarnContext(ctx, "the restored cluster archives no WAL until it gets an archive of its own")
	return nil
}

// renewal returns what a restored backup needs to run on this node, as far as a new server would get it.
func (fo *founder) renewal() (pgctl.Renewal, error) {
	r := pgctl.Renewal{Settings: fo.cfg.ownSettings(), Edits: map[string]func(string) string{"pg_hba.conf": fo.renewRules}}
	if fo.cfg.Password != "" && fo.cfg.RenewPassword {
		verifier, err := replication.NewVerifier(fo.cfg.Password) // PostgreSQL never sees the password, so it cannot log it
		if err != nil {
			return r, err
		}
		r.Statements = []string{fmt.Sprintf("ALTER ROLE %s PASSWORD '%s'", pgx.Identifier{fo.cfg.Superuser}.Sanitize(), verifier)}
		r.Edits["pg_ident.conf"] = func(text string) string { return prepend(fo.cfg.Ident, text) }
	}
	if role := fo.cfg.Role; role != "" { // the source may have had no certificates
		seed := fo.cfg.seed().Statements
		r.Statements = append(r.Statements, fmt.Sprintf("DO $$ BEGIN IF NOT EXISTS (SELECT FROM pg_roles WHERE rolname = '%s') THEN %s; END IF; END $$",
			strings.ReplaceAll(role, "'", "''"), seed[0]))
		r.Statements = append(r.Statements, seed[1:]...)
	}
	return r, nil
}

// renewRules returns pg_hba.conf for a restored backup. The rules of its cluster become the node's own,
// because the file could admit more without them. Other nodes get a way to log in if they have none.
func (fo *founder) renewRules(text string) string {
	text = pgconfig.WithoutMarks(text)
	forOthers := func(rule string) bool {
		words := strings.Fields(rule)
		return len(words) < 4 || !strings.HasPrefix(words[0], "host") || words[2] != fo.cfg.Role
	}
	if len(slices.DeleteFunc(strings.Split(text, "\n"), forOthers)) > 0 {
		return text
	}
	return prepend(slices.DeleteFunc(slices.Clone(fo.cfg.HBA), forOthers), text)
}

// prepend adds the lines that a text lacks to its beginning.
func prepend(lines []string, text string) string {
	for _, line := range slices.Backward(lines) {
		if !slices.Contains(strings.Split(text, "\n"), line) {
			text = line + "\n" + text
		}
	}
	return text
}

// previewBackup adds what renewBackup and the first start would do to p.
func (fo *founder) previewBackup(p *Preview) {
	b := fo.pg.Backup()
	then, now := fo.cfg.settings(), maps.Clone(b.Kept)
	maps.Copy(then, fo.cfg.ownSettingsIn(fo.cfg.socketPath()))
	maps.Copy(now, b.Dropped)
	if fo.cfg.Port != 0 {
		then["port"] = fmt.Sprint(fo.cfg.Port)
	}
	names := slices.Concat(slices.Collect(maps.Keys(then)), slices.Collect(maps.Keys(b.Dropped)))
	slices.Sort(names)
	for _, name := range slices.Compact(names) {
		if _, ours := then[name]; !ours {
			then[name] = b.Kept[name]
		}
		if now[name] != then[name] {
			p.Changes = append(p.Changes, pgctl.Change{Name: name, Now: now[name], Then: then[name]})
		}
	}
	p.Problems = append(b.Problems,
		pgctl.Problem{What: "this is a restored backup: unless a peer has a cluster, it would be recovered " + b.Recovery +
			", and become a new cluster with a new system identifier"},
		pgctl.Problem{What: "only the recovery shows whether its WAL is complete, so most checks were left out"},
		pgctl.Problem{What: "the new cluster would archive no WAL, and have no replication slots and no enabled subscriptions"})
	if fo.cfg.RenewPassword {
		p.Problems = append(p.Problems, pgctl.Problem{What: fo.cfg.Superuser + " would get a new password"})
	}
}

// wasMember reports whether the node with this state directory has been part of a cluster.
func wasMember(stateDir string) bool {
	if !exists(filepath.Join(stateDir, promiseFile)) {
		return false
	}
	p, err := openPromises(stateDir)
	return err != nil || p.get().newest() != 0
}
