package engine_test

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/internal/testkit/must"
)

func TestConfigHidesItsPassword(t *testing.T) {
	cfg, err := helios.ParseDSN("helios://app:hush@db1/shop")
	must.OK(t, err)
	asJSON, err := json.Marshal(cfg)
	must.OK(t, err)
	for _, text := range []string{fmt.Sprint(cfg), fmt.Sprintf("%+v", cfg), fmt.Sprintf("%#v", cfg), string(asJSON)} {
		if strings.Contains(text, "hush") || !strings.Contains(text, "db1") {
			t.Errorf("%s: want the host and no password", text)
		}
	}
}
