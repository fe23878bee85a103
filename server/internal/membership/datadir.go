package membership

import (
	"os"
	"path/filepath"

	"github.com/heliosdb/helios/internal/companion/pgctl"
	"github.com/heliosdb/helios/server/internal/credentials"
)

// isBackup reports whether a data directory is a restored backup. A witness has the directory "".
func isBackup(dataDir string) bool { return dataDir != "" && pgctl.IsBackup(dataDir) }

// NeedsNewPassword reports whether a data directory is a restored backup with the password of other
// companions. The password of an adopted server belongs to its operator.
func NeedsNewPassword(dataDir string) bool {
	return isBackup(dataDir) && credentials.MadeWithPassword(dataDir)
}

// CheckJoinable returns an error if the node's data is meant for a new cluster. Call it if the companion
// belongs to an existing cluster, or is about to join one.
func CheckJoinable(dataDir, stateDir string) error {
	if !isBackup(dataDir) {
		return nil
	}
	return pgctl.CheckJoinable(dataDir, stateDir)
}

// MayBecomeCluster reports whether a data directory is a restored backup that is not meant to be a replica.
func MayBecomeCluster(dataDir string) bool {
	return isBackup(dataDir) && !pgctl.FollowsAServer(dataDir)
}

// IsReplica reports whether the server in a data directory starts as a standby.
func IsReplica(dataDir string) bool {
	_, err := os.Stat(filepath.Join(dataDir, "standby.signal"))
	return dataDir != "" && err == nil
}
