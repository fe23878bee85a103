package released_test

import (
	"maps"
	"net/url"
	"testing"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/internal/testkit/released"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

func TestReleasedGoNamesStay(t *testing.T) {
	tier.Nightly(t) // and in make check, which names no tier
	packages, err := released.Load(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	names := released.Read(t, "../../../api/go.txt")
	released.Check(t, "../../../api/go.txt", released.GoNames(packages, names))
	released.Check(t, "../../../api/environment.txt", released.Variables(packages))
	fields := "../../../api/json.txt"
	released.Check(t, fields, released.KeepRenamed(released.Read(t, fields), released.JSONFields(packages, names)))
}

func TestReleasedDSNKeysStay(t *testing.T) {
	now := released.Entries{}
	for _, k := range helios.Keys() {
		maps.Copy(now, released.Setting(k.Name, k.Values, func(value string) error {
			_, err := helios.ParseDSN("helios://db1,db2,db3,db4/?" + url.Values{k.Name: {value}}.Encode())
			return err
		}))
	}
	released.Check(t, "../../../api/dsn.txt", now)
}
