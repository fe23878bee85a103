package config_test

import (
	"regexp"
	"testing"

	"github.com/heliosdb/helios/internal/testkit/lint"
	"github.com/heliosdb/helios/internal/testkit/lint/readme"
	"github.com/heliosdb/helios/internal/testkit/must"
	"github.com/heliosdb/helios/server/config"
)

func TestDocumentationListsEveryKey(t *testing.T) {
	of := map[config.Scope][]lint.Key{}
	for _, k := range config.Keys() {
		of[k.Scope] = append(of[k.Scope], lint.Key{Name: k.Name, Default: k.Default, Values: k.Values, Help: k.Help})
	}
	readme.Compare(t, "../../docs/reference/configuration.md", "keys of a node", of[config.ScopeNode])
	readme.Compare(t, "../../docs/reference/configuration.md", "keys of a cluster", of[config.ScopeCluster])
}

// In async mode, a primary that is cut off acknowledges commits until its lease ends, and no standby
// gets them.
func TestDocumentationSaysWhatAPartitionLoses(t *testing.T) {
	docs := must.ReadFile(t, "../../docs/reference/configuration.md")
	if !regexp.MustCompile("(?m)^- In `async`, a primary that is cut off .*lease").Match(docs) {
		t.Error("docs/reference/configuration.md does not say that a partition loses the commits of a lease in async mode")
	}
}
