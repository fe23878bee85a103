package server

import (
	"context"
	"path/filepath"
	"slices"
	"time"

	"github.com/heliosdb/helios/internal/companion/space"
	"github.com/heliosdb/helios/internal/wait"
	"github.com/heliosdb/helios/topology"
)

// machineInterval is the time between two measurements of the disks and the certificates.
const machineInterval = 5 * time.Second

// measureMachine keeps the metrics of the disks and the certificates current. A scrape does not measure them,
// because a file system may hang.
func (s *Server) measureMachine(ctx context.Context) error {
	dirs := map[string]string{"state": s.cfg.stateDir}
	if s.cfg.dataDir != "" {
		dirs["data"], dirs["wal"] = s.cfg.dataDir, filepath.Join(s.cfg.dataDir, "pg_wal")
	}
	var logged []topology.Problem
	for {
		if s.cfg.identity != nil {
			logged = s.checkCertificates(ctx, logged)
		}
		for kind, dir := range dirs {
			if disk, err := space.Of(dir); err == nil { // the agent reports a missing directory
				s.cfg.Metrics.DiskMeasured(kind, disk.Free, disk.Total)
			}
		}
		if err := wait.For(ctx, machineInterval); err != nil {
			return err
		}
	}
}

// checkCertificates records the ends of the certificates, and returns their problems. It logs those that are not in
// logged. The text of a problem changes once a day, so the log has a daily reminder.
func (s *Server) checkCertificates(ctx context.Context, logged []topology.Problem) []topology.Problem {
	ends := s.cfg.identity.Expiry()
	s.cfg.Metrics.CertificateEnds(ends.Own)
	s.cfg.Metrics.AuthorityEnds(ends.Authority)
	problems := s.cfg.identity.Problems(time.Now())
	for _, p := range problems {
		if !slices.Contains(logged, p) {
			s.logger.WarnContext(ctx, "a certificate must be renewed", "what", p.What, "remedy", p.Fix)
		}
	}
	return problems
}
