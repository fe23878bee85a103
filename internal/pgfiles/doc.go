// Package pgfiles lets pgx read password files, service files, certificates and keys that have a
// byte order mark or are in UTF-16, and keys that are in DER or follow other PEM blocks.
//
// pgx accepts only the names of these files. It therefore gets a copy in UTF-8, in a private
// temporary directory that exists while it parses the connection string. Files that pgx can read
// are never copied, and no key is decrypted for a copy.
//
// Service files and password files are read by the rules of libpq where those of pgx differ. [Credentials] follows changes of
// the files. [PassLines] reads a password file for code that needs the password itself.
package pgfiles
