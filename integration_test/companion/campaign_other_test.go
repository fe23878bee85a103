//go:build !linux

package companion_test

// linuxFaults returns nothing: these faults need /proc or network namespaces.
func linuxFaults() []campaignFault { return nil }
