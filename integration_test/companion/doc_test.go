// Package companion_test tests clusters with companions on real PostgreSQL servers: failovers, orders, files and the web UI.
package companion_test
