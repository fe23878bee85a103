package membership

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/heliosdb/helios/internal/durable"
	"github.com/heliosdb/helios/server/config"
)

// claimedFile is the file in the state directory that keeps a companion from starting.
const claimedFile = "claimed"

// YieldToClaim ends a cluster of one node when another cluster calls that node as its member. This
// happens if the first node of a cluster loses its disk, and starts before the others: it then
// creates a second cluster. The server is stopped but kept, because it may have acknowledged commits.
func (k *Keeper) YieldToClaim(ctx context.Context) error {
	if k.raft == nil || k.cfg.StateDir == "" {
		return nil
	}
	select {
	case <-k.raft.Claimed():
	case <-ctx.Done():
		return nil
	}
	if !k.isAlone() {
		k.logger.WarnContext(ctx, "another cluster has a member with the name and the address of this companion")
		return nil
	}
	err := durable.Replace(filepath.Join(k.cfg.StateDir, claimedFile), nil, 0o600)
	err = errors.Join(err, k.node.Halt(ctx))
	return errors.Join(claimError(k.cfg.Self.Name, k.cfg.StateDir, k.cfg.DataDir), err)
}

// CheckUnclaimed returns an error if [Keeper.YieldToClaim] has ended an earlier run.
func CheckUnclaimed(cfg config.Config) error {
	if _, err := os.Stat(filepath.Join(cfg.State, claimedFile)); err == nil {
		return claimError(cfg.Name, cfg.State, cfg.PGData)
	}
	return nil
}

func claimError(name, stateDir, dataDir string) error {
	return fmt.Errorf("%[1]s has created a cluster of its own, but is a member of another one, so its PostgreSQL was stopped; "+
		"to return to the other cluster, move %[2]s and %[3]s away and start the companion again; "+
		"to keep the new cluster, run helios replicas remove %[1]s in the other one, and remove %[4]s",
		name, stateDir, dataDir, filepath.Join(stateDir, claimedFile))
}
