// Package heliospq is the helios driver for programs that were written for [github.com/lib/pq]. Such a program changes
// the import, the name of the driver and the hosts:
//
//	import _ "github.com/heliosdb/helios/heliospq"
//
//	db, err := sql.Open("helios-pq", "postgres://app@db1,db2,db3/shop")
//
// Arguments, results, column types, COPY and the connection string are those of lib/pq. An error of the server is a
// bare *pq.Error. State on the server, such as a setting, stays with its connection of database/sql. Reads have the
// level [helios.Global] by default, so they see what they would see on one server.
//
// Everything in package helios that takes a *sql.DB or a context works with this driver too.
package heliospq
