package aurora

import (
	"bytes"
	"fmt"
	"testing"
)

func TestOnlyWriterAndReaderEndpointsHaveACluster(t *testing.T) {
	const domain = "c9x.eu-west-1.rds.amazonaws.com"
	for host, want := range map[string]string{
		"shop.cluster-" + domain:                  domain,
		"Shop.cluster-ro-" + domain:               domain,
		"shop.cluster-custom-" + domain:           "",
		"shop.proxy-" + domain:                    "",
		"shop-1." + domain:                        "",
		"shop.cluster-" + domain + ".example.com": "",
	} {
		if c, ok := ClusterAt(host, 5432); c.domain != want || ok != (want != "") {
			t.Errorf("ClusterAt(%s) = %v, %t, want %q", host, c, ok, want)
		}
	}
}

func TestParse(t *testing.T) {
	for row, want := range map[string]string{
		"a,,":           "[{a.d:1 false -1ns 0}]",
		"a-2,12.5,1.8":  "[{a-2.d:1 false 12.5ms 0}]",
		"a,12,60":       "[{a.d:1 false -1ns 0}]",
		"a,NaN,1":       "[{a.d:1 false -1ns 0}]",
		"a,1e30,1":      "[{a.d:1 false -1ns 0}]",
		"a,12,301":      "[]",
		"other.org/,1,": "[]",
		"a,1":           "[]",
	} {
		listing, err := Cluster{"d", "1"}.parse([][][]byte{bytes.Split([]byte(row), []byte(","))})
		if got := fmt.Sprint(listing.Members); got != want || (err != nil) != (want == "[]") {
			t.Errorf("parse(%s) = %s, %v, want %s", row, got, err, want)
		}
	}
}
