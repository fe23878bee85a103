// Package confline parses and writes lines in the syntax of postgresql.conf (guc-file.l), which
// helios.conf has too. It does no I/O.
package confline
