package replication

import (
	"bufio"
	"context"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"maps"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5/pgproto3"
)

// A Server performs the login of connections that the caller has accepted. Its fields must
// not change after the first use. It is then safe for concurrent use.
type Server struct {
	// TLS is the configuration for clients that request TLS; nil if the server offers no
	// TLS. It also determines how client certificates are verified.
	TLS *tls.Config
	// Authenticate returns how a client must prove its identity. If it is nil, all clients
	// are refused.
	Authenticate func(Startup) Method
	// Verifier returns the verifier of a user's password.
	Verifier func(user string) (Verifier, bool)
	// Admit, if set, may refuse an authenticated client. An [Error] is sent to the client. If
	// its SQLSTATE is 57P03, libpq tries the next host. After the session has begun, libpq would
	// not do that.
	Admit func(context.Context, Startup) error
	// Parameters returns the parameters to report to a new session. Clients need
	// server_version and integer_datetimes.
	Parameters func() map[string]string

	sessions atomic.Uint32
	secret   struct { // secret for the salts of unknown users
		once  sync.Once
		value [32]byte
	}
}

// Method is an authentication method.
type Method uint8

const (
	// Reject refuses the client.
	Reject Method = iota
	// Trust accepts the client without a check.
	Trust
	// Password requires a password (SCRAM-SHA-256).
	Password
	// Certificate requires a verified client certificate whose common name is the user.
	Certificate
)

// A Startup contains what is known of a client before authentication.
type Startup struct {
	User              string
	ApplicationName   string
	RemoteAddr        string            // host:port
	TLS               bool              // the connection is encrypted
	Certificate       string            // common name of the verified client certificate; "" for none
	Peer              *x509.Certificate // the verified client certificate; nil for none
	StartupParameters map[string]string // all parameters, including the user and the application_name
}

// loginTime is the maximum duration of a login.
const loginTime = 10 * time.Second

// ErrCancel reports that the connection was a cancel request. Cancel requests are ignored,
// because no command of a session needs them.
var ErrCancel = errors.New("replication: cancel request")

// Accept performs everything before the first command: encryption, the startup message and
// authentication. If it fails, the client has been informed and conn is closed.
func (s *Server) Accept(ctx context.Context, conn net.Conn) (*Session, error) {
	session, err := s.accept(ctx, conn)
	if err != nil {
		return nil, errors.Join(err, conn.Close())
	}
	return session, nil
}

func (s *Server) accept(ctx context.Context, conn net.Conn) (*Session, error) {
	ctx, cancel := context.WithTimeoutCause(ctx, loginTime, fmt.Errorf("replication: no session within %v", loginTime))
	defer cancel()
	unwatch := watch(ctx, conn)
	login := &login{server: s, conn: conn}
	session, err := login.run(ctx)
	if complaint, ok := errors.AsType[*Error](err); ok {
		_, _ = login.conn.Write(encodeError("FATAL", complaint)) // the client may have disconnected
	}
	return session, unwatch(err)
}

// mockSecret returns the secret from which the salts of unknown users are derived.
func (s *Server) mockSecret() []byte {
	s.secret.once.Do(func() { rand.Read(s.secret.value[:]) })
	return s.secret.value[:]
}

// A login is a connection before it becomes a session.
type login struct {
	server  *Server
	conn    net.Conn
	state   *tls.ConnectionState // nil without TLS
	binding []byte               // hash of the server's certificate; nil if there is none
	version uint32
	startup Startup
	session *Session
}

func (l *login) run(ctx context.Context) (*Session, error) {
	body, err := l.negotiate()
	if err != nil {
		return nil, err
	}
	if err := l.readStartup(body); err != nil {
		return nil, err
	}
	l.session = &Session{
		Startup: l.startup,
		PID:     l.server.sessions.Add(1) & (1<<31 - 1), // 31 bits, because clients treat it as signed
		conn:    l.conn,
		reader:  bufio.NewReaderSize(l.conn, readBuffer),
	}
	if err := l.authenticate(); err != nil {
		return nil, err
	}
	if l.server.Admit != nil {
		if err := l.server.Admit(ctx, l.startup); err != nil {
			return nil, err
		}
	}
	return l.session, l.greet()
}

// greet completes the login and reports the parameters.
func (l *login) greet() error {
	var parameters map[string]string
	if l.server.Parameters != nil {
		parameters = l.server.Parameters()
	}
	messages := []pgproto3.BackendMessage{&pgproto3.AuthenticationOk{}}
	for _, name := range slices.Sorted(maps.Keys(parameters)) {
		messages = append(messages, &pgproto3.ParameterStatus{Name: name, Value: parameters[name]})
	}
	key := make([]byte, 4)
	if l.version > pgproto3.ProtocolVersion30 {
		key = make([]byte, 32)
	}
	rand.Read(key)
	messages = append(messages, &pgproto3.BackendKeyData{ProcessID: l.session.PID, SecretKey: key}, ready())
	return l.session.say(messages...)
}

// authenticate authenticates the client.
func (l *login) authenticate() error {
	method := Reject
	if l.server.Authenticate != nil {
		method = l.server.Authenticate(l.startup)
	}
	switch method {
	case Trust:
		return nil
	case Password:
		return l.checkPassword()
	case Certificate:
		return l.checkCertificate()
	case Reject:
	}
	return l.noEntry()
}

// noEntry returns the error for a client that may not connect. It is like PostgreSQL's error for a
// missing entry in pg_hba.conf.
func (l *login) noEntry() *Error {
	host, _, err := net.SplitHostPort(l.startup.RemoteAddr)
	if err != nil {
		host = l.startup.RemoteAddr
	}
	encryption := "no encryption"
	if l.state != nil {
		encryption = "SSL encryption"
	}
	return &Error{
		Code:    codeNoAuthorization,
		Message: fmt.Sprintf("no entry for replication connection from host %q, user %q, %s", host, l.startup.User, encryption),
	}
}

func (l *login) checkCertificate() error {
	if l.startup.Certificate == l.startup.User {
		return nil
	}
	return &Error{Code: codeNoAuthorization, Message: fmt.Sprintf("certificate authentication failed for user %q", l.startup.User)}
}

// checkPassword authenticates the client by SCRAM. For an unknown user the exchange fails
// at its end, so that it does not reveal which users exist.
func (l *login) checkPassword() error {
	s := scram{binding: l.binding, doomed: true, verifier: mockVerifier(l.server.mockSecret(), l.startup.User)}
	if l.server.Verifier != nil {
		if v, ok := l.server.Verifier(l.startup.User); ok {
			s.verifier, s.doomed = v, false
		}
	}
	err := l.exchange(&s)
	if errors.Is(err, errWrong) {
		return &Error{Code: codeWrongPassword, Message: fmt.Sprintf("password authentication failed for user %q", l.startup.User)}
	}
	return err
}

func (l *login) exchange(s *scram) error {
	if err := l.session.say(&pgproto3.AuthenticationSASL{AuthMechanisms: s.mechanisms()}); err != nil {
		return err
	}
	body, err := l.response()
	if err != nil {
		return err
	}
	var initial pgproto3.SASLInitialResponse
	if err := initial.Decode(body); err != nil {
		return errMalformed
	}
	challenge, err := s.first(initial.AuthMechanism, string(initial.Data))
	if err != nil {
		return err
	}
	if err := l.session.say(&pgproto3.AuthenticationSASLContinue{Data: []byte(challenge)}); err != nil {
		return err
	}
	if body, err = l.response(); err != nil {
		return err
	}
	proof, err := s.final(string(body))
	if err != nil {
		return err
	}
	return l.session.say(&pgproto3.AuthenticationSASLFinal{Data: []byte(proof)})
}

// response reads the client's next message during authentication.
func (l *login) response() ([]byte, error) {
	kind, body, err := l.session.next(readBuffer)
	if err == nil && kind != 'p' {
		err = &Error{Code: codeProtocol, Message: fmt.Sprintf("expected SASL response, got message type %d", kind)}
	}
	return body, err
}

// protocolError returns the error for a violation of the protocol.
func protocolError(format string, args ...any) *Error {
	return &Error{Code: codeProtocol, Message: fmt.Sprintf(format, args...)}
}
