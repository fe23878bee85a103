package engine_test

import (
	"bytes"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/internal/testkit/stage"
)

func TestSessionsShareConnectionsIfTheServerAcceptsNoMore(t *testing.T) {
	var log bytes.Buffer
	logger := helios.WithLogger(slog.New(slog.NewTextHandler(&log, nil)))
	stage.Play(t, 1, "pool_max_conns=16&"+stage.Rare, func(s *stage.Stage) {
		s.Node(1).SetMaxConnections(5) // one is the prober's
		const sessions, writes = 16, 100
		begun := time.Now()
		var all sync.WaitGroup
		for range sessions {
			all.Go(func() {
				for range writes {
					if _, err := s.DB.Exec(stage.Insert); err != nil {
						s.Error(err)
					}
				}
			})
		}
		all.Wait()
		if took, want := time.Since(begun), sessions*writes*stage.Trip/4; took > want*11/10 {
			s.Errorf("%d writes over 4 connections took %v, want %v", sessions*writes, took, want)
		}
		s.WantHealthy()
		if got := s.Driver.Status().Nodes[0].Failures; got == 0 {
			s.Error("Failures = 0, want the connections that the server refused")
		}
	}, logger)
	if n := strings.Count(log.String(), "node accepts no further connection"); n != 1 {
		t.Errorf("%d warnings, want 1; log:\n%s", n, log.String())
	}
}
