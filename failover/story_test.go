package failover

import (
	"cmp"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/heliosdb/helios/internal/testkit/story"
	"github.com/heliosdb/helios/wal"
)

// TestStories plays testdata/*.txt with package story. Each line before the dashes is an input. The
// lines after them are the engine's actions. The inputs are:
//
//	cluster n1 n2 n3 w1 …     a cluster of these nodes; n1 is its primary, w… are witnesses;
//	                          key=value sets a setting: mode, k, min, lease, seal, promote, stop, stall, maxlag, auto
//	empty n1 n2 …             the same before its first primary
//	leads n2                  the companion of n2 becomes the leader, with a new engine
//	follows                   the companion with the engine is no longer the leader
//	wait 1s                   time passes: ticks are due, and alive nodes report
//	alive n1 n2 …             these nodes report periodically from now on
//	silent n1 …               these nodes no longer report
//	n1 primary|standby|down|hung|starting key=value …   one report; later reports of n1 keep its values
//	late n1 …                 the same report from an older run or with an older number: run=, seq=
//	lost n1 / observed n1 by n2 refused refused
//	sealed n2 1:5000 key=value / sealed n2 err why …    keys: epoch, replay, reign, relayed, buffered, began; another word is the reason why it is no candidate
//	stopped 1:5000 / stopped err why
//	prepared / prepared one / prepared err why    the answers of all nodes that are asked, or of the next one
//	promoted 2 5000 / promoted err why
//	commit / refuse why       the outcome of the oldest proposal
//	auto commit / auto seal   from now on, proposals are committed and alive nodes answer seals at once
//	found n1 / join n4 key=value / leave n4 / pause / resume / switchover [n2] / settings key=value
//	dismiss feed                        an operator has dealt with the loss of a slot
//	restart                             the primary is to be restarted in place
//	forced [n2] why … / ordered n2      a failover with and without force
func TestStories(t *testing.T) {
	story.Tell(t, func(t *testing.T, file string) {
		s := &stage{t: t, file: file}
		story.Play(t, file, func(lines []string) string {
			s.sceneStart, s.records = s.now, nil
			for _, line := range lines {
				s.do(line)
			}
			return strings.Join(s.records, "")
		})
	})
}

// A stage plays a story: a log, one engine, and the nodes that report to it.
type stage struct {
	t               *testing.T
	file            string
	now, sceneStart time.Time
	records         []string

	log       *State
	engine    *Engine
	term      uint64
	nodes     map[string]*actor
	proposed  []Command
	round     map[string]uint64
	preparing string // the node that was last asked to prepare a switchover; "" if it has answered
	auto      map[string]bool
}

// An actor is a node that sends reports.
type actor struct {
	Report
	alive      bool
	due        time.Time
	epochGiven bool // the story has set the node's epoch, so it does not follow assignments
	hasLease   bool // the last answer to the node granted a lease
}

func (s *stage) check(line string, err error) {
	if err != nil {
		s.t.Fatalf("%s: %s: %v", s.file, line, err)
	}
}

func (s *stage) do(line string) {
	words := strings.Fields(line)
	arg := func(i int) string { return strings.Join(words[min(i, len(words)):], " ") }
	switch words[0] {
	case "cluster", "empty":
		s.build(line, words[0] == "cluster", words[1:])
	case "leads":
		s.term++
		s.proposed = nil
		s.engine = New(words[1])
		s.step(Leads{Term: s.term, State: s.log})
	case "follows":
		s.step(Follows{})
	case "wait":
		d, err := time.ParseDuration(words[1])
		s.check(line, err)
		s.wait(d)
	case "alive", "silent":
		for _, name := range words[1:] {
			s.nodes[name].alive, s.nodes[name].due = words[0] == "alive", s.now
		}
	case "auto":
		s.auto[words[1]] = true
	case "lost":
		s.step(Lost{Node: words[1]})
	case "observed":
		s.step(Observed{Node: words[1], By: words[3], Round: s.round[words[1]], Companion: Dialled(words[4]), Postgres: Dialled(words[5])})
	case "sealed":
		s.seal(line, words[1:])
	case "forced":
		s.step(Forced{To: words[1], Reason: arg(2)})
	case "ordered":
		s.step(Forced{To: words[1], Reason: "ordered", Safe: true})
	case "commit":
		s.commit(line)
	case "refuse":
		c := s.proposed[0]
		s.proposed = s.proposed[1:]
		s.step(Refused{Command: c, Err: arg(1)})
	default:
		if !s.answer(line, words, arg) && !s.command(line, words) {
			s.report(line, words)
		}
	}
}

// answer plays the result of an action.
func (s *stage) answer(line string, words []string, arg func(int) string) bool {
	failed := ""
	if len(words) > 1 && words[1] == "err" {
		failed = arg(2)
	}
	switch words[0] {
	case "stopped":
		in := Stopped{Epoch: s.log.Epoch, Err: failed}
		if failed == "" {
			in.Position = s.position(line, words[1])
		}
		s.step(in)
	case "prepared":
		for s.preparing != "" {
			node := s.preparing
			s.preparing = ""
			s.step(Prepared{Node: node, Epoch: s.log.Epoch, Err: failed})
			if len(words) > 1 {
				break
			}
		}
	case "promoted":
		in := Promoted{Epoch: s.log.Epoch, Err: failed, Lacks: strings.Contains(failed, "lacks")}
		if failed == "" {
			in.Timeline, in.SwitchLSN = wal.Timeline(s.number(line, words[1])), wal.LSN(s.number(line, words[2]))
		}
		s.step(in)
	default:
		return false
	}
	return true
}

// command plays a command that the engine did not propose.
func (s *stage) command(line string, words []string) bool {
	c := Command{}
	switch words[0] {
	case "found":
		c.Found = &Found{Node: words[1], SystemID: 7, Timeline: 1}
	case "join":
		m := s.member(words[1])
		if old, ok := s.log.Member(words[1]); ok {
			m = old
		}
		for _, word := range words[2:] {
			s.check(line, setMember(&m, word))
		}
		c.Join = &m
		if s.nodes[m.Name] == nil {
			s.nodes[m.Name] = &actor{Report: Report{Node: m.Name, Run: 1}}
		}
	case "leave":
		c.Leave = words[1]
	case "dismiss":
		c.DismissSlot = words[1]
	case "pause", "resume":
		on := words[0] == "pause"
		c.Pause = &on
	case "switchover":
		c.Switchover = &Switchover{}
		if len(words) > 1 {
			c.Switchover.To = words[1]
		}
	case "restart":
		c.Restart = &RestartChange{Restart: Restart{ID: "a", Revision: 1, Status: RestartRunning}, Primary: RestartInPlace}
	case "settings":
		to := s.log.Settings
		for _, word := range words[1:] {
			s.check(line, setting(&to, word))
		}
		c.Settings = &to
	default:
		return false
	}
	s.proposed = append(s.proposed, c)
	s.commit(line)
	return true
}

// build makes the cluster.
func (s *stage) build(line string, founded bool, words []string) {
	*s = stage{
		t: s.t, file: s.file, now: time.Unix(0, 0), sceneStart: time.Unix(0, 0), log: &State{}, engine: New(""),
		nodes: map[string]*actor{}, round: map[string]uint64{}, auto: map[string]bool{},
	}
	settings := DefaultSettings()
	for _, word := range words {
		if strings.Contains(word, "=") {
			s.check(line, setting(&settings, word))
			continue
		}
		s.apply(line, Command{Join: new(s.member(word))})
		s.nodes[word] = &actor{Report: Report{Node: word, Run: 1, Postgres: ServerUp}}
		if strings.HasPrefix(word, "w") {
			s.nodes[word].Postgres = ServerNone
		}
	}
	s.apply(line, Command{Settings: &settings})
	if !founded {
		return
	}
	s.apply(line, Command{Found: &Found{Node: words[0], SystemID: 7, Timeline: 1}})
	s.apply(line, Command{Ready: &Ready{Epoch: 1, Timeline: 1}})
	if settings.Mode == Semisync {
		var set SyncSet
		for _, m := range s.log.Members {
			if m.Name != words[0] && m.CanSync() {
				set.Members = append(set.Members, m.Name)
			}
		}
		set.K = min(settings.K, len(set.Members))
		s.apply(line, Command{SyncSet: &set})
	}
	for name, a := range s.nodes {
		a.Epoch, a.Timeline = 1, 1
		a.LSN, a.ReplayLSN = 0x5000, 0x5000
		a.Primary = name == words[0]
		if a.Primary {
			a.WantsLease = true
		} else {
			a.Streaming = a.Postgres == ServerUp
		}
	}
}

func (s *stage) member(name string) Member {
	m := Member{Name: name, Companion: name + ":7101", Postgres: name + ":5432"}
	if strings.HasPrefix(name, "w") {
		m.Witness, m.Postgres = true, ""
	}
	return m
}

// apply commits c without an input to the engine.
func (s *stage) apply(line string, c Command) {
	next, err := s.log.Apply(c)
	s.check(line, err)
	s.check(line, next.Check())
	s.log = next
}

// commit commits the oldest proposed command.
func (s *stage) commit(line string) {
	if len(s.proposed) == 0 {
		s.t.Fatalf("%s: %s: nothing was proposed", s.file, line)
	}
	c := s.proposed[0]
	s.proposed = s.proposed[1:]
	next, err := s.log.Apply(c)
	if err != nil {
		s.record("refused: %v", err)
		s.step(Refused{Command: c, Err: err.Error()})
		return
	}
	s.check(line, next.Check())
	s.log = next
	s.step(Applied{State: s.log})
}

// wait lets time pass.
func (s *stage) wait(d time.Duration) {
	end := s.now.Add(d)
	for {
		at, event := end, ""
		for _, name := range slices.Sorted(maps.Keys(s.nodes)) {
			if a := s.nodes[name]; a.alive && a.due.Before(at) {
				at, event = a.due, name
			}
		}
		next := s.engine.Next()
		if tick := !next.IsZero() && !next.After(at); tick {
			at, event = next, "tick"
		}
		if event == "" {
			s.now = end
			return
		}
		s.now = later(s.now, at)
		if event == "tick" {
			s.step(Tick{})
			if next := s.engine.Next(); !next.IsZero() && !next.After(s.now) {
				s.t.Fatalf("%s: the engine needs another tick at the same time", s.file)
			}
			continue
		}
		s.nodes[event].due = s.now.Add(500 * time.Millisecond)
		if s.nodes[event].Primary {
			s.nodes[event].due = s.now.Add(s.log.Settings.Lease / 5)
		}
		s.send(event, true)
	}
}

// report plays a report.
func (s *stage) report(line string, words []string) {
	late := words[0] == "late"
	if late {
		words = words[1:]
	}
	a := s.nodes[words[0]]
	if a == nil {
		s.t.Fatalf("%s: unknown input %q", s.file, line)
	}
	kept := *a
	if len(words) > 1 {
		s.check(line, a.setRole(words[1]))
		for _, word := range words[2:] {
			s.check(line, a.set(word))
		}
	}
	s.send(words[0], late)
	if late {
		*a = kept
	}
}

func (a *actor) setRole(what string) error {
	a.Primary, a.Streaming, a.WantsLease, a.Reason = false, false, false, ""
	a.Postgres = ServerUp
	switch what {
	case "primary":
		a.Primary, a.WantsLease, a.GivesBack = true, true, false
	case "standby":
		a.Streaming, a.GivesBack = true, false
	case "down", "hung", "starting", "diverged", "none":
		a.Postgres = ServerState(what)
	default:
		return fmt.Errorf("unknown state %q", what)
	}
	return nil
}

// send passes the node's report to the engine. The report contains the gate that was assigned last.
func (s *stage) send(name string, quiet bool) {
	a := s.nodes[name]
	if !quiet || a.alive {
		a.Seq++
	}
	if a.Primary {
		a.Confirmed = map[string]wal.LSN{}
		for _, o := range s.nodes {
			if o.Streaming && o.Timeline == a.Timeline {
				a.Confirmed[o.Node] = min(o.LSN, a.LSN)
			}
		}
		n := 0
		for _, m := range a.Gate.Set.Members {
			if a.Confirmed[m] >= a.Gate.Changed {
				n++
			}
		}
		a.Gate.Settled = n >= a.Gate.Set.K
	}
	s.step(Heard{Report: a.Report})
}

// seal plays the answer to a seal.
func (s *stage) seal(line string, words []string) {
	a := SealAnswer{Epoch: s.log.Epoch, Node: words[0]}
	if words[1] == "err" {
		a.Err = strings.Join(words[2:], " ")
		s.step(a)
		return
	}
	a.Sealed.Position = s.position(line, words[1])
	a.Sealed.ReplayLSN, a.Sealed.Reign = a.Sealed.Position.LSN, 1
	for _, word := range words[2:] {
		switch key, value, _ := strings.Cut(word, "="); key {
		case "epoch":
			a.Epoch = Epoch(s.number(line, value))
		case "buffered":
			a.Sealed.Buffered = s.position(line, value)
		case "began":
			a.Sealed.Began = wal.LSN(s.number(line, value))
		case "relayed":
			a.Sealed.Relayed = true
		case "reign":
			a.Sealed.Reign = Epoch(s.number(line, value))
		case "replay":
			a.Sealed.ReplayLSN = wal.LSN(s.number(line, value))
		default:
			a.Sealed.Err = word
		}
	}
	s.step(a)
}

// number parses a number. Numbers with three digits or more are hexadecimal positions. Shorter ones
// are decimal timelines and epochs.
func (s *stage) number(line, text string) uint64 {
	base := 10
	if len(text) > 2 {
		base = 16
	}
	n, err := strconv.ParseUint(text, base, 64)
	s.check(line, err)
	return n
}

func (s *stage) position(line, text string) wal.Position {
	tli, lsn, _ := strings.Cut(text, ":")
	return wal.Position{Timeline: wal.Timeline(s.number(line, tli)), LSN: wal.LSN(s.number(line, lsn))}
}

// set sets a field of the report from a word such as lsn=5000.
func (a *actor) set(word string) error {
	key, value, _ := strings.Cut(word, "=")
	number, notNumber := strconv.ParseUint(value, 10, 64)
	position, notLSN := wal.ParseLSN("0/" + value)
	switch key {
	case "slots":
		a.Slots.Epoch, a.Slots.Names = a.Epoch, strings.FieldsFunc(value, func(r rune) bool { return r == ',' })
		return nil
	case "checked":
		a.Slots.Checked = []string{value}
		return nil
	case "dropped":
		a.Slots.Losses = nil
		if value != "" {
			a.Slots.Losses = []SlotLoss{{Slot: value, Epoch: a.Epoch, Reason: "the node says so"}}
		}
		return nil
	case "started":
		a.StartedAt = time.Unix(int64(number), 0)
		return notNumber
	case "lsn":
		a.LSN, a.ReplayLSN = position, position
		return notLSN
	case "commit":
		a.CommitLSN = position
		return notLSN
	case "replay":
		a.ReplayLSN = position
		return notLSN
	case "tli":
		a.Timeline = wal.Timeline(number)
		return notNumber
	case "epoch":
		a.Epoch, a.epochGiven = Epoch(number), true
		return notNumber
	case "term":
		a.Term = number
		return notNumber
	case "run":
		a.Run, a.Seq = number, 0
		return notNumber
	case "seq":
		a.Seq = number
		return notNumber
	case "system":
		a.SystemID = number
		return notNumber
	case "major":
		a.Major = int(number)
		return notNumber
	case "shows":
		a.SystemID, a.Reign, a.Mark = 7, 1, Mark{Position: wal.Position{Timeline: a.Timeline, LSN: a.LSN}, Sum: uint32(a.LSN)}
	case "lacks":
		a.Lacks = "it lacks WAL"
	case "advances":
		a.Advances = value != "no"
	case "reading":
		a.Reading = value != "done"
	case "why":
		a.Reason = value
	case "gives":
		a.GivesBack = true
	case "nolease":
		a.WantsLease = false
	case "cascades":
		a.Cascades, a.Reign = true, a.Epoch
	case "delay":
		a.ApplyDelay = value
	case "shutdown":
		a.Shutdown = Shutdown(value)
	case "uncopied":
		a.UncopiedSlots = []string{value}
	case "saved": // timeline 1 from 5000 up to the value
		a.Saved = []Loss{{Node: a.Node, From: wal.Position{Timeline: 1, LSN: 0x5000}, Bytes: uint64(position - 0x5000), Dir: "/saved", Commits: 1}}
		return notLSN
	case "cut":
		a.Streaming = false
	case "ungated":
		a.GateError = "pg_hba.conf refuses the gate"
	case "restarting", "stall", "works":
		d, err := time.ParseDuration(value)
		*map[string]*time.Duration{"restarting": &a.Restarting, "stall": &a.DiskStall, "works": &a.DiskWorks}[key] = d
		return err
	case "wants":
		a.Primary, a.WantsLease = true, true
	default:
		return fmt.Errorf("%q is not a key of a report", key)
	}
	return nil
}

// setting sets a setting from a word such as lease=1s.
func setting(t *Settings, word string) error {
	key, value, _ := strings.Cut(word, "=")
	d, notSpan := time.ParseDuration(value)
	n, notNumber := strconv.Atoi(value)
	switch key {
	case "mode":
		t.Mode = ReplicationMode(value)
		return nil
	case "auto":
		t.AutoFailover = value == "on"
		return nil
	case "k":
		t.K = n
	case "min":
		t.MinReplicas = n
	case "maxlag":
		t.MaxLag, t.NoMaxLag = uint64(n), n == 0
	case "lease":
		t.Lease, notNumber = d, notSpan
	case "seal":
		t.SealBudget, notNumber = d, notSpan
	case "promote":
		t.PromoteBudget, notNumber = d, notSpan
	case "stall":
		t.MaxDiskStall, notNumber = d, notSpan
	case "stop":
		t.StopBudget, notNumber = d, notSpan
	default:
		return fmt.Errorf("%q is not a setting", key)
	}
	return notNumber
}

// setMember sets a field of a member from a word such as zone=a.
func setMember(m *Member, word string) error {
	key, value, _ := strings.Cut(word, "=")
	n, err := strconv.Atoi(value)
	switch key {
	case "priority":
		m.Priority = n
		return err
	case "zone":
		m.Zone = value
	case "maintenance":
		m.Maintenance = value != "off"
	case "nocandidate":
		m.NoCandidate = true
	case "nosync":
		m.NoSync = true
	case "nonvoter":
		m.NonVoter = true
	default:
		return fmt.Errorf("%q is not a key of a member", key)
	}
	return nil
}

// step runs one step of the engine and records its actions. It also plays the answers that are
// automatic.
func (s *stage) step(in Input) {
	var after []func()
	warned := s.engine.Warnings()
	quiet := false
	if h, ok := in.(Heard); ok {
		quiet = s.nodes[h.Report.Node].alive
	}
	for _, action := range s.engine.Step(s.now, in) {
		switch a := action.(type) {
		case Propose:
			s.record("propose %s", describe(a.Command))
			s.proposed = append(s.proposed, a.Command)
			if s.auto["commit"] {
				after = append(after, func() { s.commit("auto commit") })
			}
		case Assign:
			s.assigned(a.Assignment, quiet)
		case Probe:
			s.round[a.Node] = a.Round
			s.record("probe %s by %s", a.Node, a.By)
		case Seal:
			s.record("seal %s for epoch %d", a.Node, a.Epoch)
			if n := s.nodes[a.Node]; s.auto["seal"] && n.alive {
				after = append(after, func() {
					s.step(SealAnswer{Epoch: a.Epoch, Node: a.Node, Sealed: Sealed{Position: wal.Position{Timeline: n.Timeline, LSN: n.LSN}, ReplayLSN: n.ReplayLSN}})
				})
			}
		case Prepare:
			s.preparing = a.Node
			s.record("prepare %s", a.Node)
		case Stop:
			s.record("stop %s", a.Node)
		case Promote:
			what := fmt.Sprintf("promote %s in epoch %d", a.Node, a.Epoch)
			if len(a.Fetch) > 0 {
				var from []string
				for _, m := range a.Fetch {
					from = append(from, m.Name)
				}
				what += fmt.Sprintf(", once it has %s of %s", a.Until, strings.Join(from, " or "))
			} else if a.Until.LSN != 0 {
				what += fmt.Sprintf(", once it has %s", a.Until)
			}
			if a.Timeline > s.log.Timeline {
				what += fmt.Sprintf(", behind timeline %d", a.Timeline)
			}
			s.record("%s", what)
		case Transfer:
			s.record("lead: %s", a.To)
		case Warn:
			s.record("warn: %s", a.Text)
			if !slices.Contains(s.engine.Warnings(), a.Text) {
				s.record("missing in Warnings")
			}
		}
	}
	for _, text := range warned {
		if !slices.Contains(s.engine.Warnings(), text) {
			s.record("resolved: %s", text)
		}
	}
	for _, f := range after {
		f()
	}
}

// record adds a line to the result, with the time since the scene began.
func (s *stage) record(format string, args ...any) {
	at := ""
	if d := s.now.Sub(s.sceneStart); d > 0 {
		at = "+" + d.Round(100*time.Microsecond).String() + " "
	}
	s.records = append(s.records, at+fmt.Sprintf(format, args...)+"\n")
}

// assigned delivers an assignment and records it. Answers to periodic reports are recorded only for
// the primary, and only if the term is new, or if a lease begins or ends.
func (s *stage) assigned(a Assignment, quiet bool) {
	n := s.nodes[a.Node]
	changed := n.Term != a.Term || n.hasLease != (a.Lease > 0)
	n.hasLease = a.Lease > 0
	n.Term, n.Number = a.Term, a.Number
	if n.Via != a.Via.Name {
		n.Via = a.Via.Name
		s.record("%s streams from %s", a.Node, cmp.Or(n.Via, "the primary"))
	}
	if !n.epochGiven {
		n.Epoch = a.Epoch
	}
	if a.Primary.Name == a.Node && !n.Gate.Set.Equal(a.Gate) {
		n.Gate.Set, n.Gate.Changed = a.Gate, n.LSN
	}
	if a.Run != 0 && quiet && (!changed || a.Primary.Name != a.Node) {
		return
	}
	what := fmt.Sprintf("epoch %d %s", a.Epoch, a.Phase)
	if a.Primary.Name != "" {
		what += ", primary " + a.Primary.Name
	}
	if a.Primary.Name == a.Node {
		what += fmt.Sprintf(", gate %d of %v", a.Gate.K, a.Gate.Members)
	}
	if a.Lease > 0 {
		what += fmt.Sprintf(", lease %v", a.Lease)
	}
	if a.TestDisk {
		what += ", test the disk"
	}
	verb := "assign"
	if a.Run != 0 {
		verb = "answer"
	}
	s.record("%s %s: %s", verb, a.Node, what)
}

// describe returns a command as one line.
func describe(c Command) string {
	switch {
	case c.Fence != nil:
		f := c.Fence
		kind := ""
		if f.Planned {
			kind = " planned"
		}
		if f.Forced {
			kind = " forced"
		}
		return fmt.Sprintf("fence %d%s: %s", f.Epoch, kind, f.Reason)
	case c.Elect != nil:
		var by []string
		for _, a := range c.Elect.Sealed {
			if a.Absent {
				by = append(by, a.Node+" absent")
				continue
			}
			by = append(by, fmt.Sprintf("%s at %s", a.Node, a.Position))
		}
		return fmt.Sprintf("elect %s in epoch %d: %s; of %s", c.Elect.Node, c.Elect.Epoch, c.Elect.Reason, cmp.Or(strings.Join(by, ", "), "no answers"))
	case c.Ready != nil:
		return fmt.Sprintf("ready in epoch %d on timeline %s from %s", c.Ready.Epoch, c.Ready.Timeline, c.Ready.SwitchLSN)
	case c.SyncSet != nil:
		return fmt.Sprintf("sync set %d of %v", c.SyncSet.K, c.SyncSet.Members)
	case c.Cancel != "":
		return "cancel: " + c.Cancel
	case c.Watermark != nil:
		return fmt.Sprintf("watermark %s, shutdown %q", c.Watermark.Written, c.Watermark.Shutdown)
	case c.Slots != nil:
		return "slots" + slotsText(*c.Slots)
	case c.Loss != nil:
		return fmt.Sprintf("loss of %d bytes, in %s on %s", c.Loss.Bytes, c.Loss.Dir, c.Loss.Node)
	}
	return reflect.TypeOf(c).String()
}

func slotsText(s Slots) (text string) {
	for _, slot := range s.Known {
		text += " " + slot.Name
		if slot.Fork != 0 {
			text += fmt.Sprintf(" (unchecked since %s)", slot.Fork)
		}
	}
	for _, l := range s.Losses {
		text += fmt.Sprintf("; %s of %s in epoch %d: %s", l.Problem().Code, l.Slot, l.Epoch, l.Reason)
	}
	return text
}
