// Package peer calls other companions. It has the paths, error codes and time limits of these calls
// (calls.go), the [Client], and the [Token] and [Key] that companions without TLS show each other.
//
// Package server answers the calls. During an upgrade, the other companion may run an older release:
// a call that it does not know fails with [CodeOlder].
package peer
