// Package monitoring has the tests of deploy/alerts.yml and deploy/dashboard.json that need no cluster. They evaluate the
// rules and the queries with promtool, on series made by hand.
package monitoring
