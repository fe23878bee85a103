// Package standalone runs a tracker of tables without a companion. A relay without subscribers gets the WAL and follows
// failovers. It confirms no position, has no slot, and stores nothing. The driver must not import this package.
package standalone
