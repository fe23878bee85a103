// Package credentials has the password file of a cluster's superuser, and the rules of pg_hba.conf and
// pg_ident.conf with which a companion creates a cluster.
//
// No error of this package contains a password.
package credentials
