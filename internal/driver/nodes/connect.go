package nodes

import (
	"context"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/heliosdb/helios/internal/driver/front"
)

// This file makes the configuration of each attempt to connect. All begin with Address.Current and Config.BeforeConnect.
// Connections for the application's statements then go through forStatements, and those of the driver through ownConfig.

// Current returns a copy of the configuration, with the present content of the password file and the TLS files.
func (a *Address) Current() *pgx.ConnConfig {
	config := a.Config.Copy()
	if a.Renew != nil {
		a.Renew(&config.Config)
	}
	return config
}

// beforeConnect lets Config.BeforeConnect change config.
func (n *Node) beforeConnect(ctx context.Context, config *pgx.ConnConfig) error {
	if before := n.set.cfg.BeforeConnect; before != nil {
		if err := before(ctx, config); err != nil {
			return &beforeConnectError{err}
		}
	}
	return nil
}

// A beforeConnectError is an error of the function of Config.BeforeConnect. It says nothing about the
// node.
type beforeConnectError struct{ error }

func (e *beforeConnectError) Error() string { return "WithBeforeConnect: " + e.error.Error() }

func (e *beforeConnectError) Unwrap() error { return e.error }

// FromHook makes pool.DialError show the whole text.
func (*beforeConnectError) FromHook() {}

// ownConfig returns the configuration for a connection of the driver, which the application's callbacks do not see. The
// caller must steer it. An empty applicationName keeps that of the application.
func (n *Node) ownConfig(ctx context.Context, applicationName string) (*pgx.ConnConfig, error) {
	config := n.source.Current()
	if err := n.beforeConnect(ctx, config); err != nil {
		return nil, err
	}
	config.OnNotice, config.OnNotification, config.OnPgError, config.Tracer = nil, nil, nil, nil
	config.ValidateConnect, config.MaxProtocolMessageBodyLen = nil, 0
	if applicationName != "" {
		config.RuntimeParams["application_name"] = applicationName
	}
	return config, nil
}

// forStatements completes the configuration of a connection that executes the application's statements, and returns its path.
func (n *Node) forStatements(config *pgx.ConnConfig) *front.Path {
	if validate := config.ValidateConnect; validate != nil {
		config.ValidateConnect = func(ctx context.Context, conn *pgconn.PgConn) error {
			err := validate(ctx, conn)
			if err != nil && !conn.IsClosed() {
				return fmt.Errorf("%w: %w", errUnwanted, err)
			}
			return err
		}
	}
	path := n.steer(config)
	keepStateless(config, path)
	if n.set.Routes().ReadablePrimary != n { // otherwise its probes have shown that it is read-only for another reason
		refuseUnconfirmed(&config.Config)
	}
	n.cancels.Install(&config.Config)
	return path
}

// errUnwanted means that a connection must not be used, although its node is well.
var errUnwanted = errors.New("connection not accepted")

// keepStateless keeps pgx from leaving state behind a pooler. path may be nil.
func keepStateless(config *pgx.ConnConfig, path *front.Path) {
	if path != nil {
		path.Pooler.KeepStateless(config)
	}
}
