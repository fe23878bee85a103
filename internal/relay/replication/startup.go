package replication

import (
	"bytes"
	"crypto/sha256"
	"crypto/sha512"
	"crypto/tls"
	"crypto/x509"
	"encoding/binary"
	"fmt"
	"hash"
	"io"
	"net"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5/pgproto3"
)

// Codes of requests that clients may send instead of a startup message (pqcomm.h).
const (
	cancelRequest = 80877102
	tlsRequest    = 80877103
	gssRequest    = 80877104
)

const (
	startupHeader = 8
	// maxStartup is the maximum size of a startup message, as in PostgreSQL.
	maxStartup = 10000
	// helloByte is the first byte of a TLS handshake without a preceding request.
	helloByte = 0x16
	// alpn is the name of the protocol in TLS (ALPN).
	alpn = "postgresql"
)

// negotiate handles requests for encryption and returns the startup message.
func (l *login) negotiate() ([]byte, error) {
	asked := map[uint32]bool{}
	for {
		header := make([]byte, startupHeader)
		if _, err := io.ReadFull(l.conn, header[:1]); err != nil {
			return nil, err
		}
		if header[0] == helloByte && l.state == nil && l.server.TLS != nil && len(asked) == 0 {
			if err := l.encryptAtOnce(header[0]); err != nil {
				return nil, err
			}
			continue
		}
		if _, err := io.ReadFull(l.conn, header[1:]); err != nil {
			return nil, err
		}
		// The code of a request is at the place of the version in a startup message.
		length, code := int(int32(binary.BigEndian.Uint32(header))), binary.BigEndian.Uint32(header[4:])
		switch {
		case code == cancelRequest:
			return nil, ErrCancel
		case (code == tlsRequest || code == gssRequest) && length == startupHeader && !asked[code] && l.state == nil:
			asked[code] = true
			if err := l.answerRequest(code); err != nil {
				return nil, err
			}
			continue
		case length < startupHeader || length > maxStartup:
			return nil, protocolError("invalid length of startup packet")
		}
		l.version = code
		body := make([]byte, length-4)
		copy(body, header[4:])
		_, err := io.ReadFull(l.conn, body[4:])
		return body, err
	}
}

// answerRequest replies whether the requested encryption is supported, and starts it. An
// attacker may have inserted plain text after the request. The server has not read this text
// yet, so the text becomes part of the TLS handshake, which then fails.
func (l *login) answerRequest(code uint32) error {
	if code != tlsRequest || l.server.TLS == nil {
		_, err := l.conn.Write([]byte{'N'})
		return err
	}
	if _, err := l.conn.Write([]byte{'S'}); err != nil {
		return err
	}
	return l.encrypt(l.conn)
}

// encryptAtOnce handles clients that begin with TLS (sslnegotiation=direct). They must name
// the protocol by ALPN, so that TLS connections for other protocols cannot be redirected to
// this server.
func (l *login) encryptAtOnce(first byte) error {
	if err := l.encrypt(&unread{Conn: l.conn, first: []byte{first}}); err != nil {
		return err
	}
	if l.state.NegotiatedProtocol != alpn {
		return protocolError("received direct SSL connection request without ALPN protocol negotiation extension")
	}
	return nil
}

// unread is a connection whose first bytes have already been read.
type unread struct {
	net.Conn
	first []byte
}

// Read implements net.Conn.
func (u *unread) Read(p []byte) (int, error) {
	if len(u.first) == 0 {
		return u.Conn.Read(p)
	}
	n := copy(p, u.first)
	u.first = u.first[n:]
	return n, nil
}

// encrypt performs the server's part of a TLS handshake.
func (l *login) encrypt(conn net.Conn) error {
	var leaf []byte
	encrypted := tls.Server(conn, &tls.Config{
		MinVersion: tls.VersionTLS12,
		GetConfigForClient: func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
			return l.server.tlsConfig(hello, &leaf)
		},
	})
	if err := encrypted.Handshake(); err != nil { //nolint:noctx // the connection has a deadline that depends on the context
		return fmt.Errorf("replication: TLS: %w", err)
	}
	state := encrypted.ConnectionState()
	l.conn, l.state, l.binding = encrypted, &state, certificateHash(leaf)
	return nil
}

// tlsConfig returns the TLS configuration for one client. During the handshake, leaf is set
// to the certificate that the client gets. As in PostgreSQL there are no session tickets,
// because a resumed session sends no certificate.
func (s *Server) tlsConfig(hello *tls.ClientHelloInfo, leaf *[]byte) (*tls.Config, error) {
	base := s.TLS
	if base.GetConfigForClient != nil {
		other, err := base.GetConfigForClient(hello)
		if err != nil {
			return nil, err
		}
		if other != nil {
			base = other
		}
	}
	cfg := base.Clone()
	cfg.GetConfigForClient = nil
	cfg.SessionTicketsDisabled = true
	cfg.DynamicRecordSizingDisabled = true // send full-size records from the start
	cfg.NextProtos = []string{alpn}
	cfg.Certificates = nil
	cfg.GetCertificate = func(hello *tls.ClientHelloInfo) (*tls.Certificate, error) {
		certificate, err := chooseCertificate(base, hello)
		if err == nil && len(certificate.Certificate) > 0 {
			*leaf = certificate.Certificate[0]
		}
		return certificate, err
	}
	return cfg, nil
}

// chooseCertificate chooses the certificate like crypto/tls, which does not report its
// choice.
func chooseCertificate(cfg *tls.Config, hello *tls.ClientHelloInfo) (*tls.Certificate, error) {
	if cfg.GetCertificate != nil && (len(cfg.Certificates) == 0 || hello.ServerName != "") {
		if certificate, err := cfg.GetCertificate(hello); certificate != nil || err != nil {
			return certificate, err
		}
	}
	for i := range cfg.Certificates {
		if hello.SupportsCertificate(&cfg.Certificates[i]) == nil {
			return &cfg.Certificates[i], nil
		}
	}
	if len(cfg.Certificates) == 0 {
		return nil, fmt.Errorf("replication: no certificate configured")
	}
	return &cfg.Certificates[0], nil
}

// certificateHash returns the hash for channel binding to the certificate (RFC 5929,
// tls-server-end-point), or nil if it is not defined for the certificate.
func certificateHash(der []byte) []byte {
	certificate, err := x509.ParseCertificate(der)
	if err != nil {
		return nil
	}
	var h hash.Hash
	switch name := certificate.SignatureAlgorithm.String(); {
	case strings.Contains(name, "MD5"), strings.Contains(name, "SHA1"), strings.Contains(name, "SHA256"):
		h = sha256.New()
	case strings.Contains(name, "SHA384"):
		h = sha512.New384()
	case strings.Contains(name, "SHA512"):
		h = sha512.New()
	default:
		return nil
	}
	h.Write(der)
	return h.Sum(nil)
}

// newestMinor is the newest supported minor version of the protocol, that of PostgreSQL 18.
const newestMinor = 2

// readStartup reads the startup message, which begins with the version.
func (l *login) readStartup(body []byte) error {
	major, minor := l.version>>16, l.version&0xFFFF
	if major != 3 {
		return &Error{
			Code:    codeNotSupported,
			Message: fmt.Sprintf("unsupported frontend protocol %d.%d: server supports 3.0 to 3.%d", major, minor, newestMinor),
		}
	}
	parameters, err := startupParameters(body[4:])
	if err != nil {
		return err
	}
	l.startup = Startup{
		User:              parameters["user"],
		ApplicationName:   parameters["application_name"],
		RemoteAddr:        l.conn.RemoteAddr().String(),
		TLS:               l.state != nil,
		StartupParameters: parameters,
	}
	if l.state != nil && len(l.state.VerifiedChains) > 0 {
		l.startup.Peer = l.state.PeerCertificates[0]
		l.startup.Certificate = l.startup.Peer.Subject.CommonName
	}
	if err := l.negotiateVersion(minor); err != nil {
		return err
	}
	return l.checkStartup()
}

// startupParameters parses names and values. Each ends with a zero byte, and another zero
// byte ends the list.
func startupParameters(body []byte) (map[string]string, error) {
	malformed := protocolError("invalid startup packet layout: expected terminator as last byte")
	parameters := map[string]string{}
	for {
		name, rest, ok := bytes.Cut(body, []byte{0})
		if !ok {
			return nil, malformed
		}
		if len(name) == 0 {
			if len(rest) > 0 {
				return nil, malformed
			}
			return parameters, nil
		}
		value, rest, ok := bytes.Cut(rest, []byte{0})
		if !ok {
			return nil, malformed
		}
		parameters[string(name)] = string(value)
		body = rest
	}
}

// negotiateVersion informs a client that requests a newer version or unknown options.
func (l *login) negotiateVersion(minor uint32) error {
	var options []string
	for name := range l.startup.StartupParameters {
		if strings.HasPrefix(name, "_pq_.") {
			options = append(options, name)
		}
	}
	if minor <= newestMinor && len(options) == 0 {
		return nil
	}
	slices.Sort(options)
	l.version = pgproto3.ProtocolVersion30 | min(minor, newestMinor)
	message, err := (&pgproto3.NegotiateProtocolVersion{NewestMinorProtocol: l.version, UnrecognizedOptions: options}).Encode(nil)
	if err == nil {
		_, err = l.conn.Write(message)
	}
	return err
}

// checkStartup refuses clients that do not request physical replication. After SQLSTATE 57P03
// libpq tries the next host (PQconnectPoll in fe-connect.c). The worker that synchronizes
// logical replication slots needs this: it connects for SQL with primary_conninfo, whose first
// host may be a relay.
func (l *login) checkStartup() error {
	if l.startup.User == "" {
		return &Error{Code: codeNoAuthorization, Message: "no PostgreSQL user name specified in startup packet"}
	}
	switch strings.ToLower(l.startup.StartupParameters["replication"]) {
	case "true", "on", "yes", "1", "t", "y":
		return nil
	}
	return &Error{
		Code:    codeCannotConnectNow,
		Message: "only connections for physical replication are accepted",
		Hint:    "This is a WAL relay. Connect to PostgreSQL itself for queries and for logical replication.",
	}
}
