package server

import (
	"io/fs"
	"log/slog"
	"os"

	"github.com/heliosdb/helios/server/config"
	"github.com/heliosdb/helios/server/internal/credentials"
)

// restoreModes makes the data directory and the password file private again if their group may write
// to them. Kubernetes adds that permission to all files of a volume (fsGroup). PostgreSQL then refuses
// to start (checkDataDir in miscinit.c), and libpq ignores the file (passwordFromFile in fe-connect.c).
func restoreModes(cfg config.Config, log *slog.Logger) {
	for path, mode := range map[string]fs.FileMode{cfg.PGData: 0o700, credentials.NewPassFile(cfg.State, cfg.Superuser).Path: 0o600} {
		// If the mode cannot be changed, the error of PostgreSQL names the file and the mode that it needs.
		if info, err := os.Stat(path); err == nil && info.Mode()&0o020 != 0 && os.Chmod(path, mode) == nil {
			log.Info("removed the permissions of the group, which PostgreSQL does not accept", "path", path)
		}
	}
}
