// Package durable replaces files atomically and durably, locks files for one process, and tells when a disk hangs.
package durable
