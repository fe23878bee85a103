package agent

import (
	"testing"
	"time"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

func TestDecide(t *testing.T) {
	tier.Quick(t)
	ready := func(epoch failover.Epoch, primary string) func(*view) {
		return func(v *view) {
			v.assignment = failover.Assignment{Epoch: epoch, Phase: failover.PhaseReady, Primary: failover.Member{Name: primary}}
		}
	}
	elected := func(epoch failover.Epoch, primary string) func(*view) {
		return func(v *view) { ready(epoch, primary)(v); v.assignment.Phase = failover.PhaseElected }
	}
	fenced := func(epoch failover.Epoch) func(*view) {
		return func(v *view) { v.assignment = failover.Assignment{Epoch: epoch, Phase: failover.PhaseFenced} }
	}
	down := func(v *view) { v.running, v.known = false, false }
	primary := func(v *view) { v.standby = false }
	reigned := func(epoch failover.Epoch) func(*view) { return func(v *view) { v.promise.PrimaryEpoch = epoch } }
	alone := func(v *view) { v.isolated = true }
	withdrawn := func(v *view) { v.stoppedIsolated = true }
	unseen := func(v *view) { v.known, v.startingFor = false, unseenPatience }
	told := func(v *view) { v.leaderKnowsDown, v.downFor = true, restartPatience }
	for name, tt := range map[string]struct {
		edit []func(*view)
		want step
	}{
		"a standby follows the primary":                              {[]func(*view){ready(2, "n2")}, stepFollow},
		"a standby follows an elected node":                          {[]func(*view){elected(2, "n2")}, stepFollow},
		"a standby with doubtful WAL waits for the next ready epoch": {[]func(*view){elected(3, "n2"), func(v *view) { v.unproven = true }}, stepNone},
		"a standby with doubtful WAL follows a ready primary":        {[]func(*view){ready(3, "n2"), func(v *view) { v.unproven = true }}, stepFollow},
		"a standby with doubtful WAL waits for the log":              {[]func(*view){ready(3, "n2"), func(v *view) { v.unproven, v.logBehind = true, true }}, stepNone},
		"a stopped standby with doubtful WAL waits for the log":      {[]func(*view){ready(3, "n2"), down, func(v *view) { v.unproven, v.logBehind = true, true }}, stepNone},
		"a replaced primary does not wait for the log":               {[]func(*view){ready(3, "n2"), primary, reigned(2), func(v *view) { v.unproven, v.logBehind = true, true }}, stepHardStop},
		"a standby with good WAL does not wait for the log":          {[]func(*view){ready(3, "n2"), func(v *view) { v.logBehind = true }}, stepFollow},
		"a standby with doubtful WAL that still replays":             {[]func(*view){ready(3, "n2"), func(v *view) { v.unproven, v.replaying = true, true }}, stepRejoin},
		"a standby with good WAL that still replays":                 {[]func(*view){ready(3, "n2"), func(v *view) { v.replaying = true }}, stepFollow},
		"nothing before the first assignment":                        {[]func(*view){ready(2, "n2"), func(v *view) { v.assigned = false }}, stepNone},
		"nothing for an epoch that was sealed":                       {[]func(*view){ready(2, "n2"), func(v *view) { v.promise.Sealed = 3 }}, stepNone},
		"nothing while the cluster is forming":                       {[]func(*view){func(v *view) { v.assignment.Phase = failover.PhaseForming }}, stepNone},
		"nothing without a data directory":                           {[]func(*view){ready(2, "n2"), down, func(v *view) { v.data = false }}, stepNone},
		"nothing while the state of the server is not known":         {[]func(*view){ready(2, "n2"), func(v *view) { v.known = false }}, stepNone},
		"a standby that accepts no connections follows":              {[]func(*view){ready(3, "n2"), unseen}, stepFollow},
		"but not before the primary is ready":                        {[]func(*view){elected(3, "n2"), unseen}, stepNone},
		"it is rewound if it is past the fork":                       {[]func(*view){ready(3, "n2"), unseen, func(v *view) { v.diverged = true }}, stepRejoin},
		"it rejoins with doubtful WAL":                               {[]func(*view){ready(3, "n2"), unseen, func(v *view) { v.unproven = true }}, stepRejoin},
		"it waits for the log with doubtful WAL":                     {[]func(*view){ready(3, "n2"), unseen, func(v *view) { v.unproven, v.logBehind = true, true }}, stepNone},
		"it is cloned if its next WAL was removed":                   {[]func(*view){ready(3, "n2"), unseen, func(v *view) { v.walRemoved = true }}, stepClone},
		"it is cloned if an operator wants it":                       {[]func(*view){ready(3, "n2"), unseen, func(v *view) { v.cloneWanted = true }}, stepClone},
		"a recovering primary accepts no connections":                {[]func(*view){ready(3, "n2"), unseen, primary}, stepNone},
		"the primary stays the primary":                              {[]func(*view){ready(2, "n1"), primary}, stepStayPrimary},
		"an elected node that is already the primary":                {[]func(*view){elected(3, "n1"), primary}, stepStayPrimary},
		"an elected standby waits for its promotion":                 {[]func(*view){elected(3, "n1")}, stepNone},
		"a crashed primary waits for the leader":                     {[]func(*view){ready(2, "n1"), primary, down, reigned(2)}, stepNone},
		"a crashed primary restarts if it was not replaced":          {[]func(*view){ready(2, "n1"), primary, down, reigned(2), told}, stepStartPrimary},
		"a crashed node that was not primary in this epoch":          {[]func(*view){ready(2, "n1"), primary, down, reigned(1), told}, stepNone},
		"a crashed primary in a fenced epoch":                        {[]func(*view){fenced(3), primary, down, reigned(2), told}, stepNone},
		"a crashed primary before its promotion":                     {[]func(*view){elected(3, "n1"), primary, down, reigned(2), told}, stepNone},
		"a crashed primary waits for the elected one":                {[]func(*view){elected(3, "n2"), primary, down, reigned(2), told}, stepNone},
		"a crashed primary rejoins a ready one":                      {[]func(*view){ready(3, "n2"), primary, down, reigned(2), told}, stepRejoin},
		"the primary of another cluster is left alone":               {[]func(*view){ready(3, "n2"), primary, alone, func(v *view) { v.foreign = true }}, stepNone},
		"the replica of another cluster is left alone":               {[]func(*view){ready(3, "n2"), func(v *view) { v.foreign = true }}, stepNone},
		"the data of another cluster is replaced on request":         {[]func(*view){ready(3, "n2"), func(v *view) { v.foreign, v.cloneWanted = true, true }}, stepClone},
		"an isolated primary is stopped":                             {[]func(*view){ready(2, "n1"), primary, reigned(2), alone}, stepStopIsolated},
		"an isolated primary in a fenced epoch is stopped":           {[]func(*view){fenced(3), primary, reigned(2), alone}, stepStopIsolated},
		"an isolated primary that sealed a newer epoch is stopped":   {[]func(*view){ready(2, "n1"), primary, reigned(2), alone, func(v *view) { v.promise.Sealed = 3 }}, stepStopIsolated},
		"an isolated primary before the first assignment":            {[]func(*view){ready(2, "n1"), primary, alone, func(v *view) { v.assigned = false }}, stepNone},
		"an isolated standby":                                        {[]func(*view){ready(2, "n2"), alone}, stepFollow},
		"a primary stopped while isolated waits for the leader":      {[]func(*view){ready(2, "n1"), primary, down, reigned(2), withdrawn}, stepNone},
		"and is started as soon as the leader answers":               {[]func(*view){ready(2, "n1"), primary, down, reigned(2), withdrawn, func(v *view) { v.leaderKnowsDown = true }}, stepStartPrimary},
		"or rejoins the new primary":                                 {[]func(*view){ready(3, "n2"), primary, down, reigned(2), withdrawn, told}, stepRejoin},
		"a primary that was replaced is stopped":                     {[]func(*view){ready(3, "n2"), primary, reigned(2)}, stepHardStop},
		"it is stopped as soon as another is elected":                {[]func(*view){elected(3, "n2"), primary, reigned(2)}, stepHardStop},
		"a second primary in the same epoch gets some time":          {[]func(*view){ready(2, "n2"), primary, reigned(2)}, stepNone},
		"a second primary after that time is stopped":                {[]func(*view){ready(2, "n2"), primary, reigned(2), func(v *view) { v.replacedFor = v.grace }}, stepHardStop},
		"a primary in a fenced epoch goes on":                        {[]func(*view){fenced(3), primary, reigned(2)}, stepNone},
		"a stopped standby starts in a fenced epoch":                 {[]func(*view){fenced(3), down}, stepStartStandby},
		"a node stopped for a switchover does not":                   {[]func(*view){fenced(3), down, func(v *view) { v.stoppedInEpoch = true }}, stepNone},
		"a running standby goes on in a fenced epoch":                {[]func(*view){fenced(3)}, stepNone},
		"a stopped standby rejoins":                                  {[]func(*view){ready(3, "n2"), down}, stepRejoin},
		"a primary stopped for a switchover rejoins":                 {[]func(*view){ready(3, "n2"), primary, down, func(v *view) { v.stoppedInEpoch = true }}, stepRejoin},
		"a standby past the fork is rewound":                         {[]func(*view){ready(3, "n2"), func(v *view) { v.diverged = true }}, stepRejoin},
		"a standby past the fork waits for a ready primary":          {[]func(*view){elected(3, "n2"), func(v *view) { v.diverged = true }}, stepNone},
		"an operator wants a standby cloned":                         {[]func(*view){ready(3, "n2"), func(v *view) { v.cloneWanted = true }}, stepClone},
		"a replaced primary is stopped before it is cloned":          {[]func(*view){ready(3, "n2"), primary, reigned(2), func(v *view) { v.cloneWanted = true }}, stepHardStop},
		"a standby is cloned if its next WAL was removed":            {[]func(*view){ready(3, "n2"), func(v *view) { v.walRemoved = true }}, stepClone},
		"but only from a ready primary":                              {[]func(*view){elected(3, "n2"), func(v *view) { v.walRemoved = true }}, stepFollow},
		"the primary is never cloned":                                {[]func(*view){ready(3, "n1"), primary, func(v *view) { v.cloneWanted = true }}, stepStayPrimary},
	} {
		t.Run(name, func(t *testing.T) {
			v := view{self: "n1", assigned: true, data: true, standby: true, running: true, known: true, grace: time.Second}
			for _, edit := range tt.edit {
				edit(&v)
			}
			if got := decide(v); got != tt.want {
				t.Errorf("decide(%+v) = %q, want %q", v, got, tt.want)
			}
		})
	}
}
