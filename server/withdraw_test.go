package server

import (
	"context"
	"errors"
	"net"
	"slices"
	"syscall"
	"testing"

	"github.com/heliosdb/helios/failover/consensus"
	"github.com/heliosdb/helios/server/internal/peer"
)

// A companion that does not refuse the connection may run, and elect another primary.
func TestAPrimaryMayLeaveOnlyIfNoOtherCompanionRuns(t *testing.T) {
	dial := func(_ context.Context, _, addr string) (net.Conn, error) {
		switch addr {
		case "n2:7101", "n5:7101":
			return nil, &net.OpError{Op: "dial", Err: syscall.ECONNREFUSED}
		case "n3:7101":
			return nil, errors.New("no route to host")
		}
		t.Errorf("a connection to %s, which has no vote or is this node", addr)
		return nil, errors.New("not expected")
	}
	others := peer.NewClient(nil, dial, nil).WithoutKeepAlives()
	defer others.Close()
	servers := []consensus.Server{
		{Name: "n1", Address: "n1:7101", Voter: true},
		{Name: "n2", Address: "n2:7101", Voter: true},
		{Name: "n3", Address: "n3:7101", Voter: true},
		{Name: "n4", Address: "n4:7101"},
		{Name: "n5", Address: "n5:7101", Voter: true},
	}
	if got := othersRunning(t.Context(), "n1", servers, others); !slices.Equal(got, []string{"n3"}) {
		t.Errorf("othersRunning = %q, want n3", got)
	}
}
