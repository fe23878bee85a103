// Package patroni reads the members of a cluster from Patroni's REST API. It only sends GET requests, and
// limits the size of each answer.
//
// It ignores roles, timelines and lag. Patroni takes them from its configuration store, where they are
// up to loop_wait old. The formats are those of docs/rest_api.rst in https://github.com/patroni/patroni.
package patroni
