// Package fetched finds the programs that tests need besides the machine's PostgreSQL.
//
// A test downloads nothing. scripts/get-programs gets the programs of a tier before its tests run.
// If a program is missing, the test is skipped, but with CI=true it fails.
package fetched
