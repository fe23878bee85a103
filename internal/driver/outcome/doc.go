// Package outcome decides the result of a call that ended without its complete answer, because the
// connection broke or a time limit has passed. It never guesses: see "Lost commits" in docs/internals/design.md.
package outcome
