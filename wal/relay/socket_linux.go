package relay

import (
	"net"
	"syscall"
)

// thinLinearTimeouts is TCP_THIN_LINEAR_TIMEOUTS of linux/tcp.h: while fewer than four
// packets are unacknowledged, the first six retransmissions have the same interval.
const thinLinearTimeouts = 16

// rtoMax is TCP_RTO_MAX_MS of Linux 6.15 and newer: the longest interval between retransmissions.
// It can be set to one second or more.
const rtoMax = 44

// setQuickRetransmits shortens the intervals at which a TCP connection sends lost packets
// again. By default the intervals double each time. If the network is up only for moments,
// it may be down at every attempt, and commits wait for the relay's answer. If the options
// are not supported, nothing changes.
func setQuickRetransmits(conn net.Conn) {
	setTCPOption(conn, thinLinearTimeouts, 1)
	setTCPOption(conn, rtoMax, 1000)
}

// notSentLowat is TCP_NOTSENT_LOWAT of linux/tcp.h: the maximum number of unsent bytes in a socket.
// Bytes that wait for their acknowledgement do not count (tcp_notsent_lowat in the kernel's ip-sysctl.rst).
const notSentLowat = 25

// limitUnsent keeps the WAL that a subscriber cannot take yet in the relay's buffer. By default the kernel
// takes up to 4 MiB for each subscriber, and zstdBudget would notice a slow link only after that.
// Only streams with Zstandard need the limit. It makes the relay wake up more often.
func limitUnsent(conn net.Conn) { setTCPOption(conn, notSentLowat, maxMessage) }

// setTCPOption sets an option if conn is a TCP connection and the kernel supports the option.
func setTCPOption(conn net.Conn, option, value int) {
	socket, ok := conn.(*net.TCPConn)
	if !ok {
		return
	}
	raw, err := socket.SyscallConn()
	if err != nil {
		return
	}
	_ = raw.Control(func(fd uintptr) {
		_ = syscall.SetsockoptInt(int(fd), syscall.IPPROTO_TCP, option, value)
	})
}
