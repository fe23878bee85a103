//go:build !linux

package diskwatch

func sectorsWritten(string) uint64 { return 0 }
