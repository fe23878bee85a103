// Package walarchive is a WAL archive in a directory, with one base backup, for tests of clusters
// that archive. It lists the files that a restore would miss, and restores servers.
//
// Its archive_command behaves as PostgreSQL's manual requires ("Setting Up WAL Archiving"): it never
// replaces a file, and accepts a file again only if the content is the same.
package walarchive
