package server

import "github.com/heliosdb/helios/internal/companion/pgctl"

// isBackup reports whether a data directory is a restored backup. A witness has the directory "".
func isBackup(dataDir string) bool { return dataDir != "" && pgctl.IsBackup(dataDir) }

// needsNewPassword reports whether a data directory is a restored backup with the password of other
// companions. The password of an adopted server belongs to its operator.
func needsNewPassword(dataDir string) bool { return isBackup(dataDir) && madeWithPassword(dataDir) }

// checkJoinable returns an error if the node's data is meant for a new cluster. Call it if the companion
// belongs to an existing cluster, or is about to join one.
func checkJoinable(dataDir, stateDir string) error {
	if !isBackup(dataDir) {
		return nil
	}
	return pgctl.CheckJoinable(dataDir, stateDir)
}

// mayBecomeCluster reports whether a data directory is a restored backup that is not meant to be a replica.
func mayBecomeCluster(dataDir string) bool {
	return isBackup(dataDir) && !pgctl.FollowsAServer(dataDir)
}
