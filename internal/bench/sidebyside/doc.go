// Package sidebyside measures several ways of doing the same thing, on a machine that also runs
// other processes.
//
// A [Race] divides the time into slices of some milliseconds and gives them to the contestants in
// turn, in a rotating order. A disturbance that is longer than a slice then affects all
// contestants. Two figures are more stable than plain averages:
//
//   - the lower decile over the slices, which is the cost without disturbances;
//   - the median of the ratios to the baseline. Each ratio compares two slices of the same round,
//     which ran under the same conditions.
//
// # Invariants
//
//   - All contestants have the same number of slices and of concurrent clients.
//   - A slice ends after a number of operations that is determined before the slice begins. So its
//     end does not depend on the clock.
//   - Figures that were not measured are zero.
package sidebyside
