// Package front describes what is between the driver and a server: nothing, a balancer, or a pooler. It also
// knows which proofs of freshness a server permits. See "Addresses and servers" in docs/internals/design.md.
package front
