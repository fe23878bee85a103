package companion_test

import (
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net/http"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/heliosdb/helios/failover/consensus"
	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/companion/certs"
	"github.com/heliosdb/helios/internal/lab/companions"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/relay/replication"
	"github.com/heliosdb/helios/internal/testkit/tier"
	"github.com/heliosdb/helios/wal/relay"
)

// certificateDir returns the directory with a node's certificate.
func certificateDir(t testing.TB, n *companions.Node) string {
	t.Helper()
	for _, flag := range n.Flags {
		if dir, ok := strings.CutPrefix(flag, "--tls="); ok {
			return dir
		}
	}
	t.Fatalf("%s has no certificate", n.Name)
	return ""
}

// subscribe connects to the relay of a companion like the walreceiver of the named standby. It uses
// the certificate in dir.
func subscribe(t testing.TB, n *companions.Node, dir, user, standby string) (*replication.Client, error) {
	t.Helper()
	host, port, _ := strings.Cut(n.Companion, ":")
	file := "client"
	if user == certs.NodeName {
		file = "node"
	}
	cfg, err := pgconn.ParseConfig(fmt.Sprintf("host=%s port=%s user=%s application_name=%s sslmode=verify-full sslrootcert=%s sslcert=%s sslkey=%s",
		host, port, user, standby, filepath.Join(dir, "ca.crt"), filepath.Join(dir, file+".crt"), filepath.Join(dir, file+".key")))
	pgtest.OK(t, err)
	return replication.Connect(pgtest.Context(t), cfg)
}

// startStreaming returns the error of START_REPLICATION.
func startStreaming(t testing.TB, client *replication.Client) error {
	t.Helper()
	id, err := client.Identify(pgtest.Context(t))
	pgtest.OK(t, err)
	_, _, err = client.Start(pgtest.Context(t), "", id.Flush, id.Timeline, "")
	return err
}

// wantNoReplication fails the test unless the relay refuses to send WAL. The parameter why is a
// part of the expected error message.
func wantNoReplication(t testing.TB, client *replication.Client, err error, why string) {
	t.Helper()
	pgtest.OK(t, err)
	defer client.Close()
	err = startStreaming(t, client)
	if refusal, ok := errors.AsType[*pgconn.PgError](err); !ok || refusal.Code != "42501" || !strings.Contains(refusal.Message, why) {
		t.Errorf("START_REPLICATION = %v, want permission denied because of %q", err, why)
	}
}

// With its certificate a node receives WAL, but only under its own name. With an operator's
// certificate, clients can only read the relay's status. The certificate of a removed node permits
// nothing.
func TestOnlyNodesOfTheClusterReplicateWithCertificates(t *testing.T) {
	tier.CI(t)
	dir, ops := certificates(t)
	c := startCompanions(t, companions.Options{Nodes: 2, Witness: true, TLS: ops.Client(), Place: func(n *companions.Node) error { return certify(dir, n) }})
	primary, witness := primaryOf(t, c), c.Node("w")
	standby := standbyOf(t, c)

	impostor, err := certs.Client(certs.Request{Dir: dir, Name: standby.Name, Out: filepath.Join(dir, "impostor"), Now: time.Now()})
	pgtest.OK(t, err)
	client, err := subscribe(t, primary, impostor, standby.Name, standby.Name)
	wantNoReplication(t, client, err, "no node's certificate")
	client, err = subscribe(t, primary, certificateDir(t, witness), certs.NodeName, standby.Name)
	wantNoReplication(t, client, err, "the certificate is that of w")

	client, err = subscribe(t, primary, filepath.Join(dir, "ops"), "ops", "")
	pgtest.OK(t, err)
	harness.Await(t, "the standby in the status for an operator", func() bool {
		status, err := client.Show(pgtest.Context(t), relay.StatusParameter)
		pgtest.OK(t, err)
		return strings.Contains(status, standby.Name)
	})
	client.Close()

	wantNoRaft(t, primary, ops)

	reader, err := subscribe(t, primary, certificateDir(t, witness), certs.NodeName, "archive")
	pgtest.OK(t, err)
	defer reader.Close()
	pgtest.OK(t, startStreaming(t, reader))
	harness.Await(t, "the witness to be removed", func() bool {
		_, err := operator(t, c.Nodes...).Remove(pgtest.Context(t), witness.Name)
		return err == nil
	})
	for err = error(nil); err == nil; {
		_, err = reader.Next()
	}
	if !strings.Contains(err.Error(), "w was removed") {
		t.Errorf("the stream of a removed node ended with %v", err)
	}
	removed, err := certs.Load(certificateDir(t, witness), nil)
	pgtest.OK(t, err)
	client, err = subscribe(t, primary, certificateDir(t, witness), certs.NodeName, "archive")
	wantNoReplication(t, client, err, "w was removed")
	if answer := get(t, primary, removed, "/v1/cluster"); !strings.Contains(answer, "w was removed") {
		t.Errorf("a removed node gets the answer %s", answer)
	}
}

// wantNoRaft fails the test unless a companion closes a connection for Raft without an answer to
// the greeting.
func wantNoRaft(t testing.TB, n *companions.Node, id *certs.Identity) {
	t.Helper()
	conn, err := (&tls.Dialer{Config: id.Client()}).DialContext(pgtest.Context(t), "tcp", n.Companion)
	pgtest.OK(t, err)
	defer conn.Close()
	greeting := append([]byte{consensus.StreamMagic, 0, 0, 0, 0, 0, 0, 0, 1, byte(len(n.Name))}, n.Name...)
	_, err = conn.Write(greeting)
	pgtest.OK(t, err)
	if answer, _ := io.ReadAll(conn); len(answer) > 0 {
		t.Errorf("an operator's greeting for Raft got the answer %v, want none", answer)
	}
}

// get returns the answer to a request with a certificate.
func get(t testing.TB, n *companions.Node, id *certs.Identity, path string) string {
	t.Helper()
	client := &http.Client{Transport: &http.Transport{TLSClientConfig: id.Client(), DisableKeepAlives: true}}
	req, err := http.NewRequestWithContext(pgtest.Context(t), http.MethodGet, "https://"+n.Companion+path, nil)
	pgtest.OK(t, err)
	res, err := client.Do(req)
	pgtest.OK(t, err)
	defer res.Body.Close()
	answer, err := io.ReadAll(res.Body)
	pgtest.OK(t, err)
	return string(answer)
}
