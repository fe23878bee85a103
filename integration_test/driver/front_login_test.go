package driver_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/fronts"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

func TestADatabaseThatThePoolerDoesNotKnowIsReportedAtOnce(t *testing.T) {
	tier.CI(t)
	c, ctx := pgtest.New(t, pgtest.Options{}), pgtest.Context(t)
	none := filepath.Join(harness.TempDirOfServers(t), "databases.ini")
	pgtest.OK(t, os.WriteFile(none, []byte("[databases]\n"), 0o644))
	for _, pooler := range []fronts.PgBouncer{{Old: true, Include: none}, {Include: none}} {
		addr := pooler.Start(t, c.Primary().Addr())
		for _, database := range []string{"shop", "server_timeouts"} {
			db := harness.OpenDSN(t, "helios://postgres@"+addr+"/"+database+"?sslmode=disable")
			err := db.PingContext(ctx)
			if errors.Is(err, helios.ErrNoPrimary) || !strings.Contains(fmt.Sprint(err), "no such database") {
				t.Errorf("Ping of %s behind %+v = %v, want the refusal of the pooler", database, pooler, err)
			}
		}
	}
}
