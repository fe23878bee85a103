//go:build !unix

package port

import "net"

// peekSocket is not supported on this system.
func peekSocket(net.Conn) (first byte, ok bool, err error) { return 0, false, nil }
