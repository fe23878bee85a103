package helios

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/heliosdb/helios/topology"
)

// The companions in this test are real HTTP servers on this machine. The only node does not
// exist, and its address is never dialed.
func TestCompanionConnectionFollowsTheDSN(t *testing.T) {
	dir := t.TempDir()
	token := filepath.Join(dir, "token")
	write(t, token, "open-sesame\n")
	secure := listenOn(t, httptest.NewUnstartedServer(http.HandlerFunc(oneBulletin)), true)
	plain := listenOn(t, httptest.NewUnstartedServer(http.HandlerFunc(oneBulletin)), false)
	root := filepath.Join(dir, "ca.crt")
	write(t, root, string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: secure.Certificate().Raw})))
	for name, tt := range map[string]struct{ params, want string }{
		"in plain text":                    {"sslmode=disable&companion=" + addrOf(plain), ""},
		"in plain text after TLS failed":   {"companion=" + addrOf(plain), ""},
		"with the settings for nodes":      {"sslmode=verify-ca&sslrootcert=" + root + "&companion=" + addrOf(secure), ""},
		"with settings of its own":         {"sslmode=disable&companion_sslmode=require&companion=" + addrOf(secure), ""},
		"verified where a root is given":   {"sslmode=disable&companion_sslrootcert=" + root + "&companion=" + addrOf(secure), ""},
		"never in plain text if verified":  {"companion_sslrootcert=" + root + "&companion=" + addrOf(plain), "TLS: "},
		"with an unknown authority":        {"companion_sslmode=verify-full&companion=" + addrOf(secure), "TLS: "},
		"in plain text where there is TLS": {"sslmode=disable&companion=" + addrOf(secure), "answered 400 Bad Request"},
	} {
		t.Run(name, func(t *testing.T) {
			awaitCompanion(t, "helios://"+noNode+"/?companion_token_file="+token+"&"+tt.params, func(st *CompanionStatus) bool {
				if st.Heard && tt.want != "" {
					t.Fatalf("got %+v, want no bulletin and a reason with %q", st, tt.want)
				}
				return (st.Heard && st.Name == "open-sesame" && st.Epoch == 3) || (tt.want != "" && strings.Contains(st.Reason, tt.want))
			})
		})
	}
}

func write(t *testing.T, file, text string) {
	t.Helper()
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
}

func listenOn(t *testing.T, s *httptest.Server, secure bool) *httptest.Server {
	s.Config.ErrorLog = log.New(io.Discard, "", 0) // some handshakes fail on purpose
	if secure {
		s.TLS = &tls.Config{MinVersion: tls.VersionTLS12}
		s.StartTLS()
	} else {
		s.Start()
	}
	t.Cleanup(s.Close)
	return s
}

func addrOf(s *httptest.Server) string { return s.Listener.Addr().String() }

// oneBulletin sends one bulletin, with the received token as the name of the companion.
func oneBulletin(w http.ResponseWriter, r *http.Request) {
	token := strings.TrimPrefix(r.Header.Get("Authorization"), "Bearer ")
	line, err := json.Marshal(topology.Bulletin{Term: 1, Seq: 1, Epoch: 3, Companion: token})
	if err != nil {
		panic(err)
	}
	fmt.Fprintf(w, "%s\n", line)
	http.NewResponseController(w).Flush()
	<-r.Context().Done()
}

// noNode is the address of a node that does not exist.
const noNode = "127.0.0.1:1"

// dialTestServer connects to the HTTP servers of this test, and refuses noNode.
func dialTestServer(ctx context.Context, network, addr string) (net.Conn, error) {
	if addr == noNode {
		return nil, &net.OpError{Op: "dial", Net: network, Err: syscall.ECONNREFUSED}
	}
	return (&net.Dialer{}).DialContext(ctx, network, addr)
}

// awaitCompanion opens a cluster and waits until ok accepts the companion's status. On a busy
// machine the first connections may time out.
func awaitCompanion(t *testing.T, dsn string, ok func(*CompanionStatus) bool) {
	t.Helper()
	cfg, err := ParseDSN(dsn)
	if err != nil {
		t.Fatal(err)
	}
	connector, err := NewConnector(cfg, WithDialFunc(dialTestServer))
	if err != nil {
		t.Fatal(err)
	}
	defer connector.Cluster().Close()
	if _, err := connector.Connect(t.Context()); err != nil {
		t.Fatal(err)
	}
	tick := time.NewTicker(5 * time.Millisecond)
	defer tick.Stop()
	limit := time.After(time.Minute)
	for st := connector.Cluster().Status().Companion; !ok(st); st = connector.Cluster().Status().Companion {
		select {
		case <-tick.C:
		case <-limit:
			t.Fatalf("timeout; the companion's status is %+v", st)
		}
	}
}

func TestTokenIsNotSentInPlainTextToAnotherMachine(t *testing.T) {
	for params, want := range map[string]string{
		"companion=db1:7101":                                          "companion_token_file: the token would go to db1:7101 in plain text: set companion_sslmode to require or more",
		"companion=db1:7101&companion_sslmode=prefer":                 "in plain text",
		"companion=db1:7101&companion_sslmode=require":                "",
		"companion=127.0.0.1:7101,localhost:7102&sslmode=disable":     "",
		"companion=127.0.0.1:7101,db1:7101&companion_sslmode=disable": "to db1:7101 in plain text",
	} {
		cfg, err := ParseDSN("helios://db1/?companion_token_file=/nowhere&" + params)
		if err != nil {
			t.Fatal(err)
		}
		_, err = NewConnector(cfg)
		if (err == nil) != (want == "") || (err != nil && !strings.Contains(err.Error(), want)) {
			t.Errorf("NewConnector(%s) = %v, want %q", params, err, want)
		}
	}
}

func TestCompanionsOfTheHosts(t *testing.T) {
	for params, want := range map[string][]string{
		"":                                 nil,
		"companion=auto":                   {"[::1]:7101", "db1:7101", "db2:7101"},
		"companion=:9":                     {"[::1]:9", "db1:9", "db2:9"},
		"companion=db1:7101,auto":          {"[::1]:7101", "db1:7101", "db2:7101"},
		"companion=w:1,db1:2":              {"db1:2", "w:1"},
		"companion=auto&host=/tmp,/run":    {"localhost:7101"},
		"companion=auto&host=h,h&port=1,2": {"h:7101"},
	} {
		cfg, err := ParseDSN("helios://db1,db2,[::1]/?" + params)
		if strings.Contains(params, "host=") {
			cfg, err = ParseDSN("helios:///?" + params)
		}
		if err != nil {
			t.Fatal(err)
		}
		if got := cfg.companions(); !slices.Equal(got, want) {
			t.Errorf("companions() for %s = %q, want %q", params, got, want)
		}
	}
}
