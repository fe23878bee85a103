// Package shop is the workload of a small web shop. It shows how many reads of a busy program a
// replica answers, and how many of them are stale. helios bench offload runs it with helios, and
// examples/internal/rivals with other ways to use replicas. [Mix] describes the requests.
//
// All clients are measured in the same way, from the rows that they return:
//
//   - Each read also selects inet_server_port(), which tells the server that has answered.
//   - The shop remembers each acknowledged write. A read is stale if it lacks a write that was
//     acknowledged before the read began: any write, or with sessions one of the same user.
//
// The requests of one user follow each other, so the user's own rows are known exactly.
//
// [Compare] runs the shop as several processes. The calling process keeps the acknowledged writes,
// and sends them with each request, so the checks are the same.
package shop
