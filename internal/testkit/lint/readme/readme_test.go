package readme_test

import (
	"testing"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/internal/testkit/lint"
	"github.com/heliosdb/helios/internal/testkit/lint/readme"
)

func TestConnectionStringPageListsEveryKey(t *testing.T) {
	var keys []lint.Key
	for _, k := range helios.Keys() {
		if k.Name == "catch_up" { // writing its default changes global reads
			k.Default = ""
		}
		keys = append(keys, lint.Key(k))
	}
	readme.Compare(t, "../../../../docs/reference/dsn.md", "keys", keys)
}
