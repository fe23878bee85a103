package config_test

import (
	"flag"
	"fmt"
	"strings"
	"testing"

	"github.com/heliosdb/helios/server/config"
)

func TestTheAddressesOfConsumers(t *testing.T) {
	const step = "list the addresses of the consumers in logical_allow"
	for name, c := range map[string]struct{ listen, allow, want string }{
		"addresses and networks":  {":7103", `"10.0.0.7", 10.1.0.0/16,::ffff:10.0.0.8,fd00::/8`, "[10.0.0.7/32 10.1.0.0/16 10.0.0.8/32 fd00::/8] [] <nil>"},
		"none for a public port":  {":7103", "", step},
		"none for a private port": {"127.0.0.1:7103", "", "[] [] <nil>"},
		"a name":                  {":7103", "cdc.example", "neither an IP address nor a network"},
		"an ambiguous network":    {":7103", "10.0.0.7/8", "write 10.0.0.7 for one machine, or 10.0.0.0/8 for the network"},
	} {
		environ := []string{"HELIOS_NAME=n1", "HELIOS_PGDATA=/srv/n1", "HELIOS_LOGICAL_LISTEN=" + c.listen, "HELIOS_LOGICAL_ALLOW=" + c.allow}
		effective, err := config.Register(flag.NewFlagSet("", flag.ContinueOnError)).Load(environ)
		got := fmt.Sprint(err)
		if effective != nil {
			got = fmt.Sprint(effective.Config.LogicalAllow, effective.Warnings, err)
		}
		if !strings.Contains(got, c.want) {
			t.Errorf("%s: got %s, want %s", name, got, c.want)
		}
	}
}
