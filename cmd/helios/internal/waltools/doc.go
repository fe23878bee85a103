// Package waltools is helios wal. It runs a WAL relay, shows its status, and prints WAL records.
package waltools
