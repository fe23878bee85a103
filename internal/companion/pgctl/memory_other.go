//go:build unix && !linux

package pgctl

// memoryDir is not used: other systems have no standard directory in memory.
const memoryDir = ""

func memoryIsPlenty() bool { return false }
