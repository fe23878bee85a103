package demo

import (
	"context"
	"errors"
	"strings"

	"github.com/heliosdb/helios/internal/lab/companions"
	"github.com/heliosdb/helios/internal/lab/netns"
)

// A nemesis is a fault that the demo causes at the primary.
type nemesis string

const (
	crash      nemesis = "crash"
	freeze     nemesis = "freeze"
	partition  nemesis = "partition"
	switchover nemesis = "switchover"
)

var nemeses = []nemesis{crash, freeze, partition, switchover}

// join formats a list.
func join(list []nemesis) string {
	var words []string
	for _, n := range list {
		words = append(words, string(n))
	}
	return strings.Join(words, ", ")
}

// story describes the fault for the line that the demo prints at its start: "10s of load; after a
// third of it the primary's node crashes".
func (n nemesis) story() string {
	return map[nemesis]string{
		crash:      "the primary's node crashes",
		freeze:     "the primary's node freezes",
		partition:  "the primary's node is disconnected",
		switchover: "another node takes over from the primary",
	}[n]
}

// fault describes the fault when it happens.
func (n nemesis) fault() string {
	return map[nemesis]string{
		crash:      "crashes: SIGKILL to its companion and all processes of its PostgreSQL",
		freeze:     "freezes: SIGSTOP to its companion and all processes of its PostgreSQL",
		partition:  "is disconnected from the network",
		switchover: "hands over to another node: helios switchover",
	}[n]
}

// repair describes how the old primary returns.
func (n nemesis) repair() string {
	return map[nemesis]string{
		crash:     "is started again",
		freeze:    "continues: SIGCONT",
		partition: "is connected again",
	}[n]
}

// A faultInjector applies a nemesis to nodes, and reverts it.
type faultInjector struct {
	nemesis nemesis
	network *netns.Network // nil unless the fault is a partition
	order   func(ctx context.Context) error
}

// strike applies the fault to a node.
func (f faultInjector) strike(ctx context.Context, n *companions.Node) error {
	switch f.nemesis {
	case crash:
		return n.Kill()
	case freeze:
		return n.Freeze()
	case partition:
		return f.network.Isolate(n.Name)
	case switchover:
		return f.order(ctx)
	}
	return errors.New("no such nemesis")
}

// mend reverts the fault.
func (f faultInjector) mend(n *companions.Node) error {
	switch f.nemesis {
	case crash:
		return n.Start()
	case freeze:
		return n.Thaw()
	case partition:
		return f.network.Heal()
	case switchover:
	}
	return nil
}
