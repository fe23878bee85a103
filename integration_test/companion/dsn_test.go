package companion_test

import (
	"database/sql"
	"os/exec"
	"strings"

	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/lab/pgtest"
)

// connectAsTold connects with the strings of helios dsn, for a role and a database whose names need
// escapes. flags name the companions of the cluster whose server is at addr.
func (o *operatorOfDocs) connectAsTold(addr, flags string) {
	o.t.Helper()
	const name = "a+b @/?&%:é"
	o.onPrimary(addr, `CREATE ROLE "`+name+`" LOGIN PASSWORD 'secret';`+"\n"+`CREATE DATABASE "`+name+`"`)
	told := func(kind string) string {
		return strings.TrimSpace(o.run("helios dsn " + kind + " --user '" + name + "' --dbname '" + name + "' " + flags))
	}
	const query = "SELECT concat_ws(' ', user, current_database(), ssl, pg_is_in_recovery()) FROM pg_stat_ssl WHERE pid = pg_backend_pid()"
	const want = name + " " + name + " t f"

	db, err := sql.Open("helios", told("go")+"&password=secret&target_session_attrs=primary")
	pgtest.OK(o.t, err)
	defer db.Close()
	var got string
	if err := db.QueryRowContext(pgtest.Context(o.t), query).Scan(&got); err != nil || got != want {
		o.t.Errorf("the driver with %s reaches %q, %v, want %q", told("go"), got, err, want)
	}

	psql := exec.CommandContext(pgtest.Context(o.t), harness.PostgresPrograms(o.t).Program("psql"), "-XAtc", query, told("libpq"))
	psql.Env = []string{"PGPASSWORD=secret", "PGCLIENTENCODING=UTF8", "HOME=" + o.dir}
	if out, err := psql.CombinedOutput(); err != nil || strings.TrimSpace(string(out)) != want {
		o.t.Errorf("psql with %s reaches %q, %v, want %q", told("libpq"), out, err, want)
	}
}
