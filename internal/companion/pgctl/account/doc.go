// Package account writes files and runs programs as the user of a PostgreSQL server, also if this
// process runs as root. Only pgctl imports it.
package account
