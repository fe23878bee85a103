package server

import (
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"

	"github.com/heliosdb/helios/server/config"
	"github.com/heliosdb/helios/server/internal/credentials"
)

// restoreModes makes files private again if PostgreSQL would refuse their permissions. Kubernetes lets the group write to
// all files of a volume (fsGroup), also while the companion runs. PostgreSQL then does not start (checkDataDir in miscinit.c,
// check_ssl_key_file_permissions in be-secure-common.c), and libpq ignores the password file (passwordFromFile in fe-connect.c).
func restoreModes(cfg config.Config, log *slog.Logger) {
	restore := func(path string, refused, mode fs.FileMode) {
		info, err := os.Stat(path)
		if err != nil || info.Mode()&refused == 0 {
			return
		}
		// If the mode cannot be changed, the error of PostgreSQL names the file and the mode that it needs.
		if os.Chmod(path, mode) == nil {
			log.Info("removed permissions that PostgreSQL does not accept", "path", path, "had", info.Mode().Perm())
		}
	}
	if _, err := os.Stat(filepath.Join(cfg.PGData, "PG_VERSION")); err == nil {
		restore(cfg.PGData, 0o027, 0o700)
	} else {
		restore(cfg.PGData, 0o020, 0o700) // the path may be a mistake, and name a directory that others must read
	}
	restore(credentials.NewPassFile(cfg.State, cfg.Superuser).Path, 0o077, 0o600)
	restore(filepath.Join(cfg.PGData, "server.key"), 0o037, 0o600) // the default of ssl_key_file; if ssl is off, a group may read it for backups
	if cfg.TLS != "" {
		restore(filepath.Join(cfg.TLS, "node.key"), 0o077, 0o600)
	}
}
