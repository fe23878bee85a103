package logical

import (
	"net/netip"
	"testing"
)

func TestWhichAddressesTheGateAdmits(t *testing.T) {
	own := netip.MustParseAddr("10.0.0.1")
	listed := []netip.Prefix{netip.MustParsePrefix("10.1.0.0/16"), netip.MustParsePrefix("fd00::7/128")}
	for client, want := range map[string]struct{ byDefault, ifListed bool }{
		"127.0.0.1": {true, false}, "::1": {true, false}, "10.0.0.1": {true, false}, "10.0.0.4": {false, false},
		"10.1.2.3": {false, true}, "fd00::7": {false, true}, "fd00::8": {false, false},
	} {
		address := netip.MustParseAddr(client)
		if got := admits(nil, address, own); got != want.byDefault {
			t.Errorf("without a list, admits(%s) = %t", client, got)
		}
		if got := admits(listed, address, own); got != want.ifListed {
			t.Errorf("with %v, admits(%s) = %t", listed, client, got)
		}
	}
}

func TestWhichRulesMatchTheGate(t *testing.T) {
	for r, want := range map[rule]bool{
		{Address: "127.0.0.1", Netmask: "255.255.255.255"}: false,
		{Address: "127.0.0.2", Netmask: "255.255.255.255"}: true,
		{Address: "127.0.0.1", Netmask: "255.0.0.0"}:       true,
		{Address: "0.0.0.0", Netmask: "0.0.0.0"}:           true,
		{Address: "10.0.0.0", Netmask: "255.0.0.0"}:        false,
		{Address: "::", Netmask: "::"}:                     false,
		{Address: "all"}:                                   true,
		{Address: "samenet"}:                               true,
		{Address: "LocalHost"}:                             true,
		{Address: "app.example"}:                           false,
	} {
		if got := r.matchesGate(t.Context()); got != want {
			t.Errorf("%s %s: matches is %t, want %t", r.Address, r.Netmask, got, want)
		}
	}
}
