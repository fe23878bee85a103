// Package affinity binds processes to processors, so that servers on one machine have capacities of their own. It
// needs no privileges for processes of the same user, and works only on Linux.
package affinity
