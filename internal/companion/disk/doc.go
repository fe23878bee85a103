// Package disk asks about paths and flushes files, for the packages that manage a server's files. It
// deletes nothing: that is the job of package datadir. Its functions are safe for concurrent use.
package disk
