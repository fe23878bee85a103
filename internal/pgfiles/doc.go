// Package pgfiles lets pgx read password files, service files, certificates and keys that have a
// byte order mark or are in UTF-16.
//
// pgx accepts only the names of these files. It therefore gets a copy in UTF-8, in a private
// temporary directory that exists while it parses the connection string. Files in plain UTF-8 are
// never copied.
package pgfiles
