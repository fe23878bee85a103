package failover

// A PostgresConfig is the configuration that the cluster stores for all its PostgreSQL servers. Each
// node decides by itself which parts of it to accept. The values may contain secrets.
type PostgresConfig struct {
	Revision   uint64            `json:"revision"`             // grows with each change; 0 if the cluster has never stored any
	Parameters map[string]string `json:"parameters,omitempty"` // by their names in lower case
	HBA        []string          `json:"hba,omitempty"`        // rules of pg_hba.conf, in their order
}
