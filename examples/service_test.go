package examples_test

import (
	"bytes"
	"fmt"
	"io"
	"net/http"
	"net/http/cookiejar"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/lab/ports"
	"github.com/heliosdb/helios/internal/wait"
)

// A user orders at one process of the service, and asks another one for the order at once.
func TestServiceShowsUsersTheirOrders(t *testing.T) {
	c := pgtest.New(t, pgtest.Options{Replicas: 1})
	pgtest.OK(t, c.Lag(t.Context(), c.Nodes[1], 150*time.Millisecond))
	program := filepath.Join(build(t, "./service"), "service")
	first, second := serve(t, program, c.DSN()), serve(t, program, c.DSN())
	jar, err := cookiejar.New(nil)
	pgtest.OK(t, err)
	user := &http.Client{Jar: jar}

	for n := range 5 {
		item := fmt.Sprintf("lamp %d", n)
		response, err := user.PostForm(first+"/orders", url.Values{"item": {item}})
		pgtest.OK(t, err)
		order := second + "/orders/" + strings.TrimSpace(text(t, response))
		response, err = user.Get(order)
		pgtest.OK(t, err)
		if got := text(t, response); response.StatusCode != http.StatusOK || !strings.HasPrefix(got, item) {
			t.Fatalf("GET %s = %s %q, want the order of %s", order, response.Status, got, item)
		}
		pgtest.OK(t, wait.Until(pgtest.Context(t), 10*time.Millisecond, func() (bool, error) {
			response, err := user.Get(order)
			return err == nil && text(t, response) == item+" shipped\n", err
		}))
	}
}

// The service ends with an error if it cannot read the order of a job.
func TestServiceReportsAMissedOrder(t *testing.T) {
	c := pgtest.New(t, pgtest.Options{})
	pgtest.OK(t, c.Primary().Exec(t.Context(), "CREATE TABLE jobs (order_id bigint PRIMARY KEY)"))
	pgtest.OK(t, c.Primary().Exec(t.Context(), "INSERT INTO jobs VALUES (17)"))
	t.Setenv("ADDR", "127.0.0.1:0")
	_, errors, err := run(t, filepath.Join(build(t, "./service"), "service"), c.DSN())
	if err == nil || !strings.Contains(errors, "the read missed order 17") {
		t.Errorf("the service ended with %v\n%s", err, errors)
	}
}

// serve starts a process of the service and returns its URL. The process ends with the test.
func serve(t *testing.T, program, dsn string) string {
	t.Helper()
	port, err := ports.Take()
	pgtest.OK(t, err)
	address := fmt.Sprintf("127.0.0.1:%d", port)
	var output bytes.Buffer
	cmd := exec.Command(program)
	cmd.Env = append(os.Environ(), "DATABASE_URL="+dsn, "ADDR="+address)
	cmd.Stdout, cmd.Stderr = &output, &output
	pgtest.OK(t, cmd.Start())
	t.Cleanup(func() {
		cmd.Process.Signal(os.Interrupt)
		if err := cmd.Wait(); err != nil || t.Failed() {
			t.Errorf("after an interrupt, the service at %s ended with %v\n%s", address, err, output.String())
		}
		ports.Give(port)
	})
	pgtest.OK(t, wait.Until(pgtest.Context(t), 50*time.Millisecond, func() (bool, error) {
		response, err := http.Get("http://" + address + "/health")
		return err == nil && text(t, response) == "" && response.StatusCode == http.StatusOK, nil
	}))
	return "http://" + address
}

// text returns the body of a response.
func text(t *testing.T, response *http.Response) string {
	t.Helper()
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	pgtest.OK(t, err)
	return string(body)
}
