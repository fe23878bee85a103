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
// # Adding a check
//
//  1. If the picture lacks the fact, add a field in picture.go, and fill it in look.go.
//  2. Write a func(*picture) []Finding in the findings file of its subject, such as findings_postgres.go
//     or findings_machine.go, and add it to the list in picture.findings (findings.go).
//  3. Add a row to TestEveryProblemIsFoundWithItsRemedy (findings_test.go), and the finding's code to
//     "Findings of helios doctor" in docs/reference/messages.md.
//
// picture.diagnose (diagnosis.go) is the one function that judges a cluster. It gives the findings their
// levels (outage.go), folds effects below their causes, and merges equal findings. helios status, the web
// page and the metrics show its result through [Judge] (overview.go), which has only one companion's overview.
//
// # Invariants
//
//   - Look changes nothing and waits for no slow answer. A server that does not answer in
//     time is a finding.
//   - Each problem is reported once, for the node that has it, with the next step.
//   - While no primary is up, no remedy deletes the data of a node.
package doctor
