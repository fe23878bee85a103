package logical

import (
	"regexp"
	"slices"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/wal"
)

// A returnChecker checks the position with which each consumer returns after a failover. The zero value is ready.
type returnChecker struct {
	awaited map[string]awaitedReturn // by slot
	checked []string                 // the slots that need no check until the next promotion
}

// An awaitedReturn is a slot whose consumer has not been seen since a failover.
type awaitedReturn struct {
	slot string
	fork wal.LSN // the switch point of that failover
	// unsure means that the slot was beyond fork before this checker saw it. The consumer may then have got that far on the new timeline.
	unsure bool
}

// newReturnChecker returns the checker of a new primary. With fork 0, it awaits only the slots that the log names.
func newReturnChecker(slots []string, fork wal.LSN) returnChecker {
	c := returnChecker{awaited: map[string]awaitedReturn{}}
	for _, name := range slots {
		if fork != 0 {
			c.awaited[name] = awaitedReturn{slot: name, fork: fork}
		}
	}
	return c
}

// check returns the slots whose consumers have returned with a position after the fork. They stay awaited until [returnChecker.finish].
func (c *returnChecker) check(slots []slot, logged failover.Slots, consumers []consumer) (ahead []awaitedReturn) {
	c.awaitLogged(slots, logged)
	for _, con := range consumers {
		a, awaited := c.awaited[con.Slot]
		start, streams := startOf(con.Command)
		switch {
		case !awaited, !streams:
		case !con.Direct && portWasSafe(logged, con.Slot): // this may be its second stream, whose position proves nothing
			c.finish(con.Slot)
		case start > a.fork+1: // some clients add 1 to their position, but no record is so short
			ahead = append(ahead, a)
		default:
			c.finish(con.Slot)
		}
	}
	for name, a := range c.awaited {
		s := find(slots, name)
		if s == nil {
			c.finish(name)
		} else if s.PID == 0 && s.Confirmed > a.fork { // its first stream was too short to be seen
			c.finish(name)
		}
	}
	return ahead
}

// portWasSafe reports whether the log shows that the failovers have kept all that the gate has passed.
func portWasSafe(logged failover.Slots, name string) bool {
	known, _ := logged.Find(name)
	return known.Fork != 0 && !known.Exposed
}

// awaitLogged adds the forks of the log: those of earlier primaries, or of an earlier run of this companion.
func (c *returnChecker) awaitLogged(slots []slot, logged failover.Slots) {
	if c.awaited == nil {
		c.awaited = map[string]awaitedReturn{}
	}
	for _, s := range slots {
		known, _ := logged.Find(s.Name)
		if known.Fork == 0 || slices.Contains(c.checked, s.Name) {
			continue
		}
		if a, ok := c.awaited[s.Name]; !ok || known.Fork < a.fork {
			c.awaited[s.Name] = awaitedReturn{slot: s.Name, fork: known.Fork, unsure: s.Confirmed > known.Fork}
		}
	}
}

// finish ends the check of a slot.
func (c *returnChecker) finish(name string) {
	delete(c.awaited, name)
	c.checked = append(c.checked, name)
}

// checkedOf returns the checked slots for which the log still has a fork.
func (c *returnChecker) checkedOf(logged failover.Slots) []string {
	return slices.DeleteFunc(slices.Clone(c.checked), func(name string) bool {
		known, _ := logged.Find(name)
		return known.Fork == 0
	})
}

var startCommand = regexp.MustCompile(`^START_REPLICATION SLOT \S+ LOGICAL ([0-9A-Fa-f]+/[0-9A-Fa-f]+)`)

// startOf returns the position at which the command of a walsender begins a stream, and false if it begins none.
func startOf(command string) (wal.LSN, bool) {
	m := startCommand.FindStringSubmatch(command)
	if m == nil {
		return 0, false
	}
	start, err := wal.ParseLSN(m[1])
	return start, err == nil
}
