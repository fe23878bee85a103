// Package debian finds out whether the tools of Debian and Ubuntu (postgresql-common) take a data directory for one of
// another major version. It only reads files, and has no state.
package debian
