// Package netns creates networks inside this machine, for tests of network partitions. Each host is
// a network namespace. All are connected to a bridge in another namespace, so the machine's own
// network is not touched.
//
// A cut drops the packets from one host to another without any error, like an unplugged cable: the
// sender gets a wrong hardware address for the receiver. The opposite direction can continue to
// work. The package needs root, and Linux with the ip program.
package netns
