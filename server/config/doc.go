// Package config reads the settings of a companion.
//
// This package is for helios itself, not for applications.
//
// Each setting is declared once, in [Config.keys], with its field, its default and its
// help text. The flags, the HELIOS_* environment variables, the configuration file, the
// output of `helios config` and the tables in docs/reference/configuration.md are all derived from that
// declaration. The file has the syntax of postgresql.conf.
//
// # Invariants
//
//   - A flag overrides the environment, the environment overrides the file, and the file
//     overrides the default. [Effective] contains the source of each value.
//   - A configuration that [Loader.Load] returns without an error has passed
//     [Config.Check].
//   - No setting contains a secret. Settings name files that contain secrets.
//
// Settings of [ScopeCluster] apply only when a new cluster is created. After that the
// cluster keeps them in its log, and `helios settings` changes them.
package config
