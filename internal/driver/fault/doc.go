// Package fault has the errors of the driver, and says what the errors of a server mean. Package
// helios exports and documents the sentinel errors.
package fault
