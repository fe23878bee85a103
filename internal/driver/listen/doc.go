// Package listen receives the notifications of channels from the primary, across failovers.
package listen
