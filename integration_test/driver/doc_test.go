// Package driver_test tests the driver on real PostgreSQL servers, also behind poolers and balancers.
package driver_test
