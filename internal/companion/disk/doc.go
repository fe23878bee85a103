// Package disk asks about paths, flushes files, and removes or renames single files, for the packages that manage a
// server's files. A directory with content is deleted or moved only by package datadir. Its functions are safe for
// concurrent use.
package disk
