// Package doctor checks a cluster from outside. For each problem it returns why it matters, and the
// command that solves it.
//
// This package is for helios itself, not for applications.
//
// [Look] implements the command `helios doctor`. It queries the companions over HTTP and,
// if configured, the PostgreSQL servers over SQL, and it reads files on this machine. The
// answers form a picture, and the findings are computed from the picture alone. Tests can
// therefore use pictures made by hand.
//
// # Invariants
//
//   - Look changes nothing and waits for no slow answer. A server that does not answer in
//     time is a finding.
//   - Each problem is reported once, for the node that has it, with the next step.
package doctor
