package helios

import (
	"strings"
	"testing"
)

func TestTheKeyPatroni(t *testing.T) {
	for value, want := range map[string]string{ // the URLs, or a part of the error
		"auto":                       "http://a:8008 http://b:8008",
		"https://:9,https://a:9/":    "https://a:9 https://b:9",
		"[::1]:1,http://c:2":         "http://[::1]:1 http://c:2",
		"c":                          "write host:8008",
		"c:0":                        "is not an address",
		"c:1,":                       "number 2",
		"ftp://c:1":                  "is not an address",
		"http://c:1/cluster":         "is not an address",
		"https://admin:geheim%40c:1": "a user or a password",
		"https://admin:geheim":       "is not an address",
		"auto&companion=auto":        "contradicts companion",
		"c:1&min_replicas=2":         "http://c:1",
	} {
		cfg, err := ParseDSN("helios://a,b/?patroni=" + value)
		if err != nil && (!strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "geheim")) {
			t.Errorf("patroni=%s: %v, want %q", value, err, want)
		}
		if err == nil && strings.Join(cfg.patroniURLs(), " ") != want {
			t.Errorf("patroni=%s: %v, want %q", value, cfg.patroniURLs(), want)
		}
	}
}
