// Package demo is helios demo. It starts a cluster on this machine, breaks it under load, and checks
// what the clients saw. The companions are child processes of the running program.
package demo
