// Package fronts starts real PgBouncer and HAProxy processes for tests. A front is a program between
// clients and PostgreSQL servers.
//
// scripts/get-fronts provides the programs. They run as the user of the servers, listen on loopback
// addresses only, and use neither TLS nor passwords. They end with the test, also if its process is
// killed.
package fronts
