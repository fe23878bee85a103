//go:build !linux

package relay

import "net"

// setQuickRetransmits does nothing: only Linux has the options.
func setQuickRetransmits(net.Conn) {}

// limitUnsent does nothing on this system.
func limitUnsent(net.Conn) {}
