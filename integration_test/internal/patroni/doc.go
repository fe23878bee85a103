// Package patroni runs a cluster of Patroni on this machine, and causes faults in it. The campaign
// in integration_test/companion compares it with companions, and the tests of fronts run the driver
// with it. scripts/get-patroni provides the programs.
//
// A cluster has three nodes in synchronous mode, with Patroni's default timings, and its own etcd
// with one member. Faults do not affect etcd. All processes listen on 127.0.0.1 only.
package patroni
