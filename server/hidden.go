package server

import (
	"context"
	"net/http"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/server/api"
	"github.com/heliosdb/helios/server/internal/nodeconfig"
	"github.com/heliosdb/helios/server/internal/peer"
	"github.com/heliosdb/helios/server/internal/pgconfig"
)

// Without certificates, every user of the machine or every owner of the token may make the calls of
// companions. This file has the calls that lead to hidden values. They also need a [peer.Key].

const hintSameUser = "run all companions as the same user and with the same release, or use certificates"

// keyFile returns the file with the key that callers must show. A witness uses that of the primary,
// because it may run as root, whose files the other companions cannot read.
func (s *Server) keyFile(ctx context.Context, _ empty) (file string, err error) {
	state := s.log.State()
	primary, ok := state.Member(state.Primary)
	if !s.cfg.Self.Witness || !ok || primary.Name == s.cfg.Self.Name {
		return s.key.File()
	}
	ctx, cancel := context.WithTimeout(ctx, peer.OrderDial)
	defer cancel()
	err = s.peers.CallMember(ctx, primary, peer.PathKey, empty{}, &file)
	return file, err
}

// handleKeyed is like [handle]. It tells do whether the caller may get hidden values.
func handleKeyed[In, Out any](s *Server, do func(ctx context.Context, in In, trusted bool) (Out, error)) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		handle(func(ctx context.Context, in In) (Out, error) {
			return do(ctx, in, s.trusts(ctx, r.Header.Get(peer.HeaderKey)))
		})(w, r)
	}
}

// trusts reports whether a caller that [Server.peersOnly] has admitted may get hidden values.
func (s *Server) trusts(ctx context.Context, key string) bool {
	if s.cfg.TLS != nil || s.cfg.Insecure {
		return true
	}
	file, err := s.keyFile(ctx, empty{})
	return err == nil && peer.IsKeyIn(file, key)
}

// handleJoin adds a member, which then gets the log. No release reads the answer.
func (s *Server) handleJoin(ctx context.Context, m failover.Member, trusted bool) (empty, error) {
	if err := s.checkCaller(ctx, m); err != nil {
		return empty{}, err
	}
	state := s.log.State()
	if _, known := state.Member(m.Name); !known && !trusted && hasHidden(state.PostgresConfig) {
		return empty{}, errHidden("the log of the cluster")
	}
	_, err := s.members.HandleJoin(ctx, m)
	return empty{}, err
}

// handleWritten returns the parameters and rules in the node's files.
func (c *configurer) handleWritten(ctx context.Context, in empty, trusted bool) (failover.PostgresConfig, error) {
	written, err := c.writtenHere(ctx, in)
	if !trusted && hasHidden(written) {
		return failover.PostgresConfig{}, errHidden("the configuration of " + c.s.cfg.Self.Name)
	}
	return written, err
}

// handleInspect returns the node's configuration. The digests in its settings would let a caller test
// guesses of hidden values.
func (c *configurer) handleInspect(ctx context.Context, revision uint64, trusted bool) (nodeconfig.View, error) {
	v, err := c.inspectHere(ctx, revision)
	if !trusted && v.Settings != nil {
		v.Settings, v.Err = nil, errHidden("its configuration").Error()
	}
	return v, err
}

func hasHidden(c failover.PostgresConfig) bool { return pgconfig.HasHidden(c.Parameters, c.HBA) }

// errHidden has the remedy in its text, because companions of earlier releases show no hint.
func errHidden(where string) error {
	return &api.Error{Code: api.CodeForbidden, Message: where + " has hidden values, which only companions of the same user get: " + hintSameUser}
}
