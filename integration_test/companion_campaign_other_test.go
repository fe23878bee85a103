//go:build !linux

package integration_test

// linuxFaults returns nothing: these faults need /proc or network namespaces.
func linuxFaults() []campaignFault { return nil }
