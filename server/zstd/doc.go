// Package zstd compresses WAL between two relays with Zstandard. To use it, set the field Zstd of
// relay.Config to a [Codec]. It is not in package relay, so that the driver's module does not require
// the library.
//
// This package is for helios itself, not for applications.
package zstd
