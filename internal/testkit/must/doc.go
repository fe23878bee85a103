// Package must ends a test if a step of its preparation fails. It is for tests only.
//
// Tests with servers may use pgtest.OK instead. Other tests must not import pgtest, since each test of
// such a package runs in its own process.
package must
