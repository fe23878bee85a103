package server

import (
	"context"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/server/internal/membership"
)

// newMembers returns the keeper of the membership of s.
func newMembers(s *Server) *membership.Keeper {
	cfg := s.cfg
	return membership.New(membership.Config{
		Self: cfg.Self, Run: s.run, Join: cfg.Join, Peers: cfg.Peers, Settings: cfg.Settings, Election: cfg.election,
		StateDir: cfg.stateDir, DataDir: cfg.dataDir, AllowHBA: cfg.allowHBA,
		TLS: cfg.TLS != nil, Insecure: cfg.Insecure, Passwords: cfg.passwords, Password: cfg.password,
	}, membership.Parts{Host: memberHost{s}, Log: s.log, Raft: s.log.raft, Node: s.node, Peers: s.peers, Logger: s.logger})
}

// A memberHost is a Server as a [membership.Host].
type memberHost struct{ s *Server }

func (h memberHost) IsLeading() bool { return h.s.conductor.isLeading() }

func (h memberHost) NotLeader() error { return h.s.conductor.notLeader() }

func (h memberHost) CheckCaller(ctx context.Context, m failover.Member) error {
	return h.s.checkCaller(ctx, m)
}

func (h memberHost) CheckNewcomer(ctx context.Context, m failover.Member) error {
	return h.s.configurer.checkNewcomer(ctx, m)
}
