package replication

import (
	"bufio"
	"net"
)

// VerifierWithSalt returns a verifier with a given salt.
func VerifierWithSalt(password string, salt []byte, iterations int) Verifier {
	v, err := newVerifier(password, salt, iterations)
	if err != nil {
		panic(err)
	}
	return v
}

// ClientOn returns a client for a connection after login.
func ClientOn(conn net.Conn) *Client {
	return &Client{conn: conn, reader: bufio.NewReaderSize(conn, readBuffer), parameters: map[string]string{}, copyDone: true}
}

// SessionOn returns a session for a connection after login.
func SessionOn(conn net.Conn) *Session {
	return &Session{conn: conn, reader: bufio.NewReaderSize(conn, readBuffer)}
}
