package server

import (
	"context"
	"path/filepath"
	"time"

	"github.com/heliosdb/helios/internal/companion/space"
	"github.com/heliosdb/helios/internal/wait"
)

// machineInterval is the time between two measurements of the disks and the certificate.
const machineInterval = 5 * time.Second

// measureMachine keeps the metrics of the disks and the certificate current. A scrape does not measure them,
// because a file system may hang.
func (s *Server) measureMachine(ctx context.Context) error {
	dirs := map[string]string{"state": s.cfg.stateDir}
	if s.cfg.dataDir != "" {
		dirs["data"], dirs["wal"] = s.cfg.dataDir, filepath.Join(s.cfg.dataDir, "pg_wal")
	}
	for {
		for kind, dir := range dirs {
			if disk, err := space.Of(dir); err == nil { // the agent reports a missing directory
				s.cfg.Metrics.DiskMeasured(kind, disk.Free, disk.Total)
			}
		}
		if s.cfg.identity != nil {
			s.cfg.Metrics.CertificateEnds(s.cfg.identity.Certificate().NotAfter)
		}
		if err := wait.For(ctx, machineInterval); err != nil {
			return err
		}
	}
}
