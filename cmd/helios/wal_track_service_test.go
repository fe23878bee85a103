package main

import (
	"context"
	"database/sql"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/heliosdb/helios/cmd/helios/internal/cli"
	"github.com/heliosdb/helios/heliosdebug"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/lab/ports"
	"github.com/heliosdb/helios/internal/testkit/must"
	"github.com/heliosdb/helios/internal/testkit/tier"
	"github.com/heliosdb/helios/internal/wait"
)

const trackerToken = "0123456789abcdef0123456789abcdef"

// runTracker runs helios wal track without TLS until stop is called, or the test ends.
func runTracker(t *testing.T, source string) (address string, stop func()) {
	t.Helper()
	port, err := ports.Take()
	pgtest.OK(t, err)
	address = fmt.Sprint("127.0.0.1:", port)
	token := must.TempFile(t, "token", []byte(trackerToken))
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	running.Go(func() {
		_, _, log := runHelios(ctx, "", "wal", "track", "--source", source, "--listen", address, "--token_file", token)
		t.Log(log)
	})
	stop = func() { cancel(); running.Wait() }
	t.Cleanup(func() { stop(); ports.Give(port) })
	return address, stop
}

// awaitText waits until the result of get contains want.
func awaitText(t *testing.T, want string, get func() string) {
	t.Helper()
	var got string
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
	defer cancel()
	if err := wait.Until(ctx, 50*time.Millisecond, func() (bool, error) { got = get(); return strings.Contains(got, want), nil }); err != nil {
		t.Fatalf("%v: want %q in\n%s", err, want, got)
	}
}

// fetchText returns a function that returns the status and the body of a page.
func fetchText(t *testing.T, url, token string) func() string {
	return func() string {
		request, err := http.NewRequestWithContext(t.Context(), http.MethodGet, url, http.NoBody)
		pgtest.OK(t, err)
		request.Header.Set("Authorization", "Bearer "+token)
		request.Close = true
		answer, err := http.DefaultClient.Do(request)
		if err != nil {
			return err.Error()
		}
		defer answer.Body.Close()
		body, _ := io.ReadAll(answer.Body)
		return answer.Status + " " + string(body)
	}
}

func TestWALTrackLogsInLikePgReceivewalOrSaysWhyNot(t *testing.T) {
	tier.CI(t)
	c, ctx := pgtest.New(t, pgtest.Options{TLS: true}), pgtest.Context(t)
	pgtest.OK(t, c.Primary().Exec(ctx, "CREATE ROLE repl LOGIN PASSWORD 'first-secret'"))
	passfile := must.TempFile(t, "pgpass", []byte("*:*:replication:repl:wrong-secret\n"))
	setPassword := func(password string) {
		pgtest.OK(t, os.WriteFile(passfile, []byte("*:*:replication:repl:"+password+"\n"), 0o600))
	}
	source := "://repl@" + c.Primary().Addr() + "/?sslmode=require&passfile=" + passfile
	wantRefusal := func(scheme, want string) {
		t.Helper()
		code, _, log := runHelios(ctx, "", "wal", "track", "--source", scheme+source, "--listen", "127.0.0.1:0")
		if code != cli.ExitFailed || !strings.Contains(log, "does not admit the tracker") || !strings.Contains(log, want) || strings.Contains(log, "secret") {
			t.Errorf("wal track with %s = %d, %q, want a refusal with %q", scheme, code, log, want)
		}
	}
	wantRefusal("postgres", "into the password file")
	setPassword("first-secret")
	wantRefusal("postgres", "attribute REPLICATION")
	wantRefusal("helios", "attribute REPLICATION")

	pgtest.OK(t, c.Primary().Exec(ctx, "ALTER ROLE repl REPLICATION"))
	address, _ := runTracker(t, "postgres"+source)
	health, metrics := fetchText(t, "http://"+address+"/health", ""), fetchText(t, "http://"+address+"/metrics", trackerToken)
	awaitText(t, "200 OK", health)
	awaitText(t, "401", fetchText(t, "http://"+address+"/metrics", "wrong"))
	awaitText(t, "helios_tracker_refused_total 1", metrics)
	pgtest.OK(t, c.Primary().Exec(ctx, "ALTER ROLE repl PASSWORD 'second-secret'"))
	pgtest.OK(t, c.Primary().Exec(ctx, "SELECT pg_terminate_backend(pid) FROM pg_stat_replication"))
	awaitText(t, "503", health)
	awaitText(t, "helios_tracker_source_up 0", metrics)
	setPassword("second-secret")
	awaitText(t, "helios_tracker_source_up 1", metrics)
}

// The servers need TLS, and the tracker on this machine has none.
func TestPingAndThePageSayWhyATrackerDoesNotHelp(t *testing.T) {
	tier.CI(t)
	c, ctx := pgtest.New(t, pgtest.Options{Replicas: 1, TLS: true}), pgtest.Context(t)
	pgtest.OK(t, c.Primary().Exec(ctx, "CHECKPOINT")) // it lists the running transactions
	address, stop := runTracker(t, c.Primary().DSN())
	want := func(token, text string, keys ...string) {
		t.Helper()
		dsn := c.DSN(append(keys, "consistency=global", "tracker="+address, "companion_token_file="+must.TempFile(t, "token", []byte(token)))...)
		awaitText(t, text, func() string { _, out, _ := runHelios(ctx, "", "ping", dsn); return out })
		db, err := sql.Open("helios", dsn)
		pgtest.OK(t, err)
		defer db.Close()
		awaitText(t, text, func() string {
			_, err := db.ExecContext(ctx, "SELECT 1 + 1")
			pgtest.OK(t, err)
			page := httptest.NewRecorder()
			heliosdebug.Handler(db).ServeHTTP(page, httptest.NewRequestWithContext(ctx, http.MethodGet, "/", nil))
			return page.Body.String()
		})
	}
	want(trackerToken, "tracker at "+address+" helps")
	want("wrong", "refuses the token")
	want(trackerToken, "has no TLS", "companion_sslmode=require")
	pgtest.OK(t, c.Primary().Exec(ctx, "CREATE FUNCTION unknown(int) RETURNS void AS 'pg_prewarm', 'autoprewarm_start_worker' LANGUAGE c"))
	want(trackerToken, "library pg_prewarm has code in C")
	stop()
	want(trackerToken, "does not answer", "harmless_extensions=pg_prewarm")
}
