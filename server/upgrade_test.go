package server

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/internal/companion/restorecmd"
	"github.com/heliosdb/helios/server/api"
)

func (n *fakeNode) HasFormerData() bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.former
}

func (n *fakeNode) CheckFormerData() error {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.formerFault
}

// An operator has deleted the old data, to make room. A rollback would leave all data directories empty.
func TestARollbackNeedsANodeWithTheOldData(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newTestCluster(t, "n1", "n2", "n3")
		c.await("n1 is primary of three", c.ready("n1", "n1"))
		name, _ := c.members["n1"].log.Leader()
		for _, step := range []failover.UpgradeStep{
			{Stage: failover.UpgradeConverting, From: 15, To: 17}, {Stage: failover.UpgradeSwitching}, {Stage: failover.UpgradeTrial, SystemID: 8, Timeline: 1},
		} {
			if err := c.members[name].propose(t.Context(), failover.Command{Upgrade: &step}); err != nil {
				t.Fatal(err)
			}
		}
		rollback := api.Order{RollBackUpgrade: &api.Rollback{AcceptLoss: true}}
		if err := c.order("n2", rollback); err == nil || !strings.Contains(err.Error(), "has the data of PostgreSQL 15") {
			t.Fatalf("a rollback without old data: %v, want a refusal", err)
		}
		n3 := c.members["n3"].node
		n3.mu.Lock()
		n3.former, n3.formerFault = true, errors.New("a tablespace is missing")
		n3.mu.Unlock()
		if err := c.order("n2", rollback); err == nil || !strings.Contains(err.Error(), "n3: a tablespace is missing") {
			t.Fatalf("a rollback to damaged data: %v, want a refusal", err)
		}
		n3.mu.Lock()
		n3.formerFault = nil
		n3.mu.Unlock()
		if err := c.order("n2", rollback); err != nil || c.members["n2"].State().Upgrade.Stage != failover.UpgradeRolledBack {
			t.Errorf("a rollback with old data on n3: %v, and the log has %+v", err, c.members["n2"].State().Upgrade)
		}
	})
}

// The primary would delete its new data for old data that is damaged.
func TestARollbackBeforeTheTrialNeedsNoOldDataButRefusesDamagedData(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newTestCluster(t, "n1", "n2", "n3")
		c.await("n1 is primary of three", c.ready("n1", "n1"))
		name, _ := c.members["n1"].log.Leader()
		for _, step := range []failover.UpgradeStep{{Stage: failover.UpgradeConverting, From: 15, To: 17}, {Stage: failover.UpgradeSwitching}} {
			if err := c.members[name].propose(t.Context(), failover.Command{Upgrade: &step}); err != nil {
				t.Fatal(err)
			}
		}
		for _, fault := range []error{errors.New("a tablespace is missing"), nil} {
			n1 := c.members["n1"].node
			n1.mu.Lock()
			n1.formerFault = fault
			n1.mu.Unlock()
			if err := c.order("n2", api.Order{RollBackUpgrade: &api.Rollback{}}); (err == nil) != (fault == nil) {
				t.Fatalf("a rollback with the fault %v: %v", fault, err)
			}
		}
	})
}

func TestOnlyPgBackRestItselfNeedsNoSeparateArchive(t *testing.T) {
	for command, want := range map[string]bool{
		"pgbackrest --stanza=main archive-push %p":                                        true,
		`/usr/bin/pgbackrest --stanza=main archive-get %f "%p"`:                           true,
		restorecmd.Wrap(restorecmd.Setting, "pgbackrest --stanza=main archive-get %f %p"): true,
		"cp %p /mnt/pgbackrest/wal/%f":                                                    false,
		"/opt/pgbackrest/copy %p":                                                         false,
		"pgbackrest-copy %p":                                                              false,
		"pgbackrest --stanza=main archive-push %p && cp %p /archive/%f":                   false,
		"pgbackrest --stanza=main archive-get %f %p || cp /archive/%f %p":                 false,
		"pgbackrest --stanza=main archive-push %p $(cp %p /archive/%f)":                   false,
	} {
		s := &Server{node: fullNode{upgrader: archiveUser(command)}}
		if a, err := s.handleCheckUpgrade(t.Context(), upgradeCall{To: 17}); err != nil || a.PgBackRest != want || a.OtherArchive == want {
			t.Errorf("the answer for %q = %+v, %v; want PgBackRest: %t", command, a, err, want)
		}
	}
}

// An archiveUser is a node with that archive_command.
type archiveUser string

func (u archiveUser) CheckUpgrade(context.Context, int) (from int, programs string, archive []string, err error) {
	return 15, "", []string{string(u)}, nil
}
