// Package httpsession lets the users of an HTTP service read their own writes, whichever
// process of the service answers them. A user also never sees data older than the data
// of an earlier read. The WAL position that a session has seen is stored in a cookie. Between
// services it can be sent in a header.
//
//	http.ListenAndServe(addr, httpsession.Handler(mux, httpsession.Options{}))
//
// Pass the context of the request to database/sql, as usual. The statements then belong to
// the session of the user.
//
// # Limits
//
//   - The cookie does not cover a write or read after the first byte of the response,
//     because the headers are already sent. The cookie of a later response covers it. Until
//     then, the session of the whole *sql.DB in this process covers writes, but not reads.
//   - Whenever the session has seen something new, the response has a new cookie. This
//     also happens after reads. A shared cache must not store such responses.
//   - A token does not name a replica. If a replica has WAL that it does not replay yet, as with
//     recovery_min_apply_delay, the next request may read on the primary until the replica has
//     replayed one more record.
//   - A token is not secret and gives no access. A client that sends an invented token only
//     delays its own reads: they run on the primary. If the token names a timeline that does
//     not exist, the reads wait until failover_wait ends.
package httpsession
