package front_test

import (
	"context"
	"net"
	"sync"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/heliosdb/helios/internal/testkit/must"
)

// The address that connections dial, and the process ID that they get at the login.
const (
	dialled  = "10.0.0.1:5432"
	loginPID = 42
)

// A server accepts a login, and answers each query like the query of front.Ask.
type server struct {
	parameters map[string]string
	row        []string // process ID, IP address, port, start time
}

func (s server) serve(conn net.Conn) {
	defer conn.Close()
	backend := pgproto3.NewBackend(conn, conn)
	if _, err := backend.ReceiveStartupMessage(); err != nil {
		return
	}
	backend.Send(&pgproto3.AuthenticationOk{})
	backend.Send(&pgproto3.BackendKeyData{ProcessID: loginPID, SecretKey: []byte{0, 0, 0, 1}})
	for name, value := range s.parameters {
		backend.Send(&pgproto3.ParameterStatus{Name: name, Value: value})
	}
	var row pgproto3.DataRow
	for _, value := range s.row {
		row.Values = append(row.Values, []byte(value))
	}
	for {
		backend.Send(&pgproto3.ReadyForQuery{TxStatus: 'I'})
		backend.Flush()
		message, _ := backend.Receive()
		if _, isQuery := message.(*pgproto3.Query); !isQuery {
			return
		}
		backend.Send(&pgproto3.CommandComplete{CommandTag: []byte("SET")})
		backend.Send(&pgproto3.RowDescription{Fields: make([]pgproto3.FieldDescription, len(s.row))})
		backend.Send(&row)
		backend.Send(&pgproto3.CommandComplete{CommandTag: []byte("SELECT 1")})
	}
}

// configFor returns a configuration whose connections reach the servers in turn, through pipes.
func configFor(t *testing.T, servers ...server) *pgx.ConnConfig {
	t.Helper()
	config, err := pgx.ParseConfig("host=db port=5432 user=app sslmode=disable")
	must.OK(t, err)
	var running sync.WaitGroup
	t.Cleanup(running.Wait)
	dials := 0
	config.LookupFunc = func(context.Context, string) ([]string, error) { return []string{"10.0.0.1", "10.0.0.2"}, nil }
	config.DialFunc = func(context.Context, string, string) (net.Conn, error) {
		near, far := net.Pipe()
		s := servers[dials%len(servers)]
		dials++
		running.Go(func() { s.serve(far) })
		t.Cleanup(func() { near.Close() })
		return near, nil
	}
	return config
}

func connect(t *testing.T, config *pgx.ConnConfig) *pgx.Conn {
	t.Helper()
	conn, err := pgx.ConnectConfig(t.Context(), config)
	must.OK(t, err)
	return conn
}
