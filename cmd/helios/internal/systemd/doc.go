// Package systemd reports the state of a program to the service manager, with the
// protocol of sd_notify(3). Without NOTIFY_SOCKET it does nothing.
package systemd
