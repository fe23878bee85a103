// Package listen receives the notifications of one channel from the primary, across failovers.
package listen
