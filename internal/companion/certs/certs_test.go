package certs

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/heliosdb/helios/internal/testkit/must"
)

// cluster creates an authority, the node n1 and the client ops.
func cluster(t *testing.T) (dir string) {
	t.Helper()
	dir = t.TempDir()
	r := Request{Dir: dir, Now: time.Now()}
	must.OK(t, Init(r))
	r.Name, r.Hosts = "n1", []string{"db1", "10.0.0.1"}
	if _, err := Node(r); err != nil {
		t.Fatal(err)
	}
	r.Name, r.Hosts = "ops", nil
	if _, err := Client(r); err != nil {
		t.Fatal(err)
	}
	return dir
}

// identity loads the identity in dir.
func identity(t *testing.T, dir string) *Identity {
	t.Helper()
	i, err := Load(dir, nil)
	must.OK(t, err)
	return i
}

// handshake performs a handshake and sends a byte. With TLS 1.3, a client that is refused gets the
// error only after the handshake.
func handshake(server, client *tls.Config) (seenByServer tls.ConnectionState, clientErr error) {
	a, b := net.Pipe()
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	s, c := tls.Server(a, server), tls.Client(b, client)
	done := make(chan struct{})
	go func() {
		defer close(done)
		defer a.Close()
		if s.HandshakeContext(ctx) == nil {
			s.Write([]byte{1})
		}
	}()
	_, clientErr = c.Read(make([]byte, 1))
	b.Close()
	<-done
	return s.ConnectionState(), clientErr
}

// withServerName returns c with a server name.
func withServerName(c *tls.Config, name string) *tls.Config {
	c = c.Clone()
	c.ServerName = name
	return c
}

func TestOnlyCertificatesOfTheClusterAreAccepted(t *testing.T) {
	dir, other := cluster(t), cluster(t)
	n1, ops, stranger := identity(t, filepath.Join(dir, "n1")), identity(t, filepath.Join(dir, "ops")), identity(t, filepath.Join(other, "n1"))
	nobody := ops.Client()
	nobody.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &tls.Certificate{}, nil }
	for name, tt := range map[string]struct {
		server, client *tls.Config
		want           string // the client's error; "" for none
		peer           string
		node           bool
	}{
		"a node":                      {n1.Server(true), withServerName(n1.Client(), "db1"), "", "helios", true},
		"a node by its address":       {n1.Server(true), withServerName(n1.Client(), "10.0.0.1"), "", "helios", true},
		"an operator":                 {n1.Server(true), withServerName(ops.Client(), "db1"), "", "ops", false},
		"no certificate, optional":    {n1.Server(false), withServerName(nobody, "db1"), "", "", false},
		"no certificate, required":    {n1.Server(true), withServerName(nobody, "db1"), "certificate required", "", false},
		"another name":                {n1.Server(true), withServerName(ops.Client(), "db2"), "not db2", "", false},
		"server of another cluster":   {stranger.Server(true), withServerName(ops.Client(), "db1"), "unknown authority", "", false},
		"client of another cluster":   {n1.Server(false), withServerName(strangerTo(stranger, n1), "db1"), "unknown certificate authority", "", false},
		"an operator is not a server": {ops.Server(false), withServerName(n1.Client(), "ops"), "certificate", "", false},
	} {
		t.Run(name, func(t *testing.T) {
			seen, err := handshake(tt.server, tt.client)
			if (tt.want == "" && err != nil) || (tt.want != "" && (err == nil || !strings.Contains(err.Error(), tt.want))) {
				t.Fatalf("the client's error is %v, want %q", err, tt.want)
			}
			if tt.want != "" {
				return
			}
			if peer, node := Peer(&seen); peer != tt.peer || node != tt.node {
				t.Errorf("the server sees %q, node %v, want %q, node %v", peer, node, tt.peer, tt.node)
			}
		})
	}
}

// strangerTo returns the configuration of i with the client certificate of stranger.
func strangerTo(stranger, i *Identity) *tls.Config {
	c := i.Client()
	c.GetClientCertificate = stranger.Client().GetClientCertificate
	return c
}

func TestFilesAreOverwrittenOnlyWithForce(t *testing.T) {
	dir := cluster(t)
	for name, do := range map[string]func(Request) error{
		"authority": Init,
		"node":      func(r Request) error { r.Name, r.Hosts = "n1", []string{"db1"}; _, err := Node(r); return err },
		"client":    func(r Request) error { r.Name = "ops"; _, err := Client(r); return err },
	} {
		t.Run(name, func(t *testing.T) {
			r := Request{Dir: dir, Now: time.Now()}
			if err := do(r); !errors.Is(err, os.ErrExist) {
				t.Errorf("second creation: %v, want %v", err, os.ErrExist)
			}
			r.Force = true
			if err := do(r); err != nil {
				t.Errorf("second creation with Force: %v", err)
			}
		})
	}
}

func TestOnlyTheOwnerCanReadKeys(t *testing.T) {
	dir := cluster(t)
	for _, key := range []string{"ca.key", "n1/node.key", "ops/client.key"} {
		info, err := os.Stat(filepath.Join(dir, key))
		if err != nil || info.Mode().Perm() != 0o600 {
			t.Errorf("%s: %v, %v, want mode 0600", key, info, err)
		}
	}
	must.OK(t, os.Chmod(filepath.Join(dir, "n1/node.key"), 0o644))
	if _, err := Load(filepath.Join(dir, "n1"), nil); err == nil || !strings.Contains(err.Error(), "run chmod 600 on it") {
		t.Errorf("Load with a key that all users can read: %v", err)
	}
}

func TestRenewedCertificatesAreReloaded(t *testing.T) {
	dir := cluster(t)
	home := filepath.Join(dir, "n1")
	n1, ops := identity(t, home), identity(t, filepath.Join(dir, "ops"))
	serial := func() string {
		c, err := n1.Server(false).GetConfigForClient(nil)
		must.OK(t, err)
		return c.Certificates[0].Leaf.SerialNumber.String()
	}
	look := func() { n1.mu.Lock(); n1.checked = time.Time{}; n1.mu.Unlock() }
	before := serial()

	// With a key that does not match, the old pair stays in use.
	good := must.ReadFile(t, filepath.Join(home, "node.key"))
	must.OK(t, os.WriteFile(filepath.Join(home, "node.key"), good[:50], 0o600))
	look()
	if got := serial(); got != before {
		t.Errorf("with a broken key the certificate is %s, want the one before, %s", got, before)
	}
	for _, home := range []string{dir, home} { // renew the authority too: certificates that it has signed stay valid
		must.OK(t, Renew(Request{Dir: dir, Now: time.Now()}, home))
	}
	look()
	if got := serial(); got == before {
		t.Errorf("the certificate is still %s", got)
	}
	if _, err := handshake(n1.Server(true), withServerName(ops.Client(), "db1")); err != nil {
		t.Errorf("after the renewal: %v", err)
	}
	after, err := Show(home, time.Now())
	if err != nil || len(after) != 2 || after[1].Name != "n1" || strings.Join(after[1].Hosts, ",") != "db1,10.0.0.1" || after[1].Problem != "" {
		t.Errorf("Show = %+v, %v, want n1 at db1,10.0.0.1", after, err)
	}
}

// A certificate whose authority expires early is valid for a shorter time than intended. Its renewal
// restores the intended time.
func TestRenewedCertificateIsValidAsLongAsIntended(t *testing.T) {
	const day = 24 * time.Hour
	for name, tt := range map[string]struct{ authority, asked, renewal, want int }{
		"the default":                      {0, 0, 0, LeafDays},
		"as asked for":                     {0, 90, 0, 90},
		"with another time":                {0, 90, 30, 30},
		"shortened by its authority":       {10, 0, 0, LeafDays},
		"asked for, but shortened as well": {10, 90, 0, LeafDays},
	} {
		t.Run(name, func(t *testing.T) {
			now := time.Now()
			r := Request{Dir: t.TempDir(), Days: tt.authority, Now: now.Add(-3*day - time.Hour)}
			must.OK(t, Init(r))
			r.Name, r.Hosts, r.Days, r.Now = "n1", []string{"db1"}, tt.asked, r.Now.Add(90*time.Minute)
			home, err := Node(r)
			must.OK(t, err)
			for _, dir := range []string{r.Dir, home, home} { // the second renewal must not shorten the validity either
				again := Request{Dir: r.Dir, Now: now}
				if dir == home {
					again.Days = tt.renewal
				}
				must.OK(t, Renew(again, dir))
			}
			_, cert, err := readLeaf(home)
			must.OK(t, err)
			if left := cert.NotAfter.Sub(now).Round(time.Minute); left != time.Duration(tt.want)*day {
				t.Errorf("the renewed certificate is valid for %v, want %d days", left, tt.want)
			}
		})
	}
}

// A companion keeps configurations for connections to other nodes as long as it runs.
func TestConnectionsUseARenewedAuthority(t *testing.T) {
	dir, next := cluster(t), cluster(t)
	home := filepath.Join(dir, "n1")
	n1 := identity(t, home)
	kept := n1.ClientOf("db1")
	if _, err := handshake(n1.Server(true), kept); err != nil {
		t.Fatal(err)
	}
	for _, file := range []string{"node.key", "node.crt", "ca.crt"} {
		copyFile(t, filepath.Join(next, "n1", file), filepath.Join(home, file))
	}
	n1.mu.Lock()
	n1.checked = time.Time{}
	n1.mu.Unlock()
	if got := n1.Loads(); got != 2 {
		t.Errorf("Loads() = %d after one change, want 2", got)
	}
	renewed := identity(t, filepath.Join(next, "n1"))
	if _, err := handshake(renewed.Server(true), kept); err != nil {
		t.Errorf("connection to a node with certificates of the new authority: %v", err)
	}
	if _, err := handshake(identity(t, filepath.Join(cluster(t), "n1")).Server(true), kept); err == nil {
		t.Error("a server of another cluster is accepted")
	}
	if _, err := handshake(renewed.Server(true), n1.ClientOf("db2")); err == nil {
		t.Error("a server with another name is accepted")
	}
	l, err := tls.Listen("tcp", "127.0.0.1:0", renewed.Server(true))
	must.OK(t, err)
	defer l.Close()
	go func() {
		if conn, err := l.Accept(); err == nil {
			conn.(*tls.Conn).Handshake()
			conn.Close()
		}
	}()
	if _, err := n1.DialTLS(t.Context(), "tcp", l.Addr().String()); err == nil || !strings.Contains(err.Error(), "not 127.0.0.1") {
		t.Errorf("DialTLS to a server whose certificate lacks the address: %v", err)
	}
}

func TestShowReportsProblems(t *testing.T) {
	for name, tt := range map[string]struct {
		spoil func(t *testing.T, dir string)
		after time.Duration
		want  string
	}{
		"nothing":   {nil, 0, ""},
		"too early": {nil, -time.Hour, "is not valid before"},
		"expired":   {nil, 900 * 24 * time.Hour, "expired at"},
		"another authority": {func(t *testing.T, dir string) {
			copyFile(t, filepath.Join(cluster(t), "ca.crt"), filepath.Join(dir, "ca.crt"))
		}, 0, "was not signed by the authority"},
		"another key": {func(t *testing.T, dir string) {
			copyFile(t, filepath.Join(cluster(t), "n1/node.key"), filepath.Join(dir, "node.key"))
		}, 0, "private key does not match"},
		"no key":      {func(t *testing.T, dir string) { os.Remove(filepath.Join(dir, "node.key")) }, 0, "no such file"},
		"an open key": {func(t *testing.T, dir string) { os.Chmod(filepath.Join(dir, "node.key"), 0o644) }, 0, "all users can read"},
	} {
		t.Run(name, func(t *testing.T) {
			dir := filepath.Join(cluster(t), "n1")
			if tt.spoil != nil {
				tt.spoil(t, dir)
			}
			infos, err := Show(dir, time.Now().Add(tt.after))
			if err != nil || len(infos) != 2 {
				t.Fatalf("Show = %+v, %v, want two", infos, err)
			}
			if got := infos[1].Problem; (tt.want == "" && got != "") || !strings.Contains(got, tt.want) {
				t.Errorf("the problem is %q, want %q", got, tt.want)
			}
		})
	}
	if infos, err := Show(cluster(t), time.Now()); err != nil || len(infos) != 1 || infos[0].Kind != KindAuthority {
		t.Errorf("Show of the authority = %+v, %v", infos, err)
	}
}

func copyFile(t *testing.T, from, to string) {
	t.Helper()
	must.OK(t, os.WriteFile(to, must.ReadFile(t, from), 0o600))
}

func TestInvalidRequestsAreRefused(t *testing.T) {
	dir := cluster(t)
	for name, do := range map[string]func(Request) error{
		"a node without a host":        func(r Request) error { r.Name = "n2"; _, err := Node(r); return err },
		"a client called as nodes are": func(r Request) error { r.Name = NodeName; _, err := Client(r); return err },
		"a name that is a path":        func(r Request) error { r.Name = "../n2"; _, err := Client(r); return err },
		"no authority":                 func(r Request) error { r.Dir, r.Name = t.TempDir(), "a"; _, err := Client(r); return err },
		"nothing to renew":             func(r Request) error { return Renew(r, t.TempDir()) },
	} {
		t.Run(name, func(t *testing.T) {
			if err := do(Request{Dir: dir, Now: time.Now()}); err == nil {
				t.Error("there is no error")
			}
		})
	}
}

// libpq before PostgreSQL 15 looks for an address among the names of a certificate.
func TestAddressesAreAlsoNamesInTheCertificate(t *testing.T) {
	r := Request{Dir: t.TempDir(), Now: time.Now()}
	must.OK(t, Init(r))
	r.Name, r.Hosts = "n1", []string{"db1", "10.0.0.1", "fd00::1"}
	dir, err := Node(r)
	must.OK(t, err)
	_, cert, err := readLeaf(dir)
	must.OK(t, err)
	if got := strings.Join(cert.DNSNames, " "); got != "db1 10.0.0.1 fd00::1" || len(cert.IPAddresses) != 2 {
		t.Errorf("names %s, addresses %v; want every host among the names, and two addresses", got, cert.IPAddresses)
	}
	for _, host := range r.Hosts {
		if err := cert.VerifyHostname(host); err != nil {
			t.Error(err)
		}
	}
}
