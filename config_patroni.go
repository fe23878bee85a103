package helios

import (
	"cmp"
	"net"
	"slices"
	"strings"
)

// patroniPort is the port in Patroni's sample configurations, which patroni=auto means.
const patroniPort = "8008"

// splitPatroni splits an element of the key patroni. The host is "" if it means each of Hosts.
func splitPatroni(text string) (scheme, host, port string, ok bool) {
	if text == "auto" {
		return "http", "", patroniPort, true
	}
	scheme, addr, found := strings.Cut(text, "://")
	if !found {
		scheme, addr = "http", text
	}
	host, port, err := net.SplitHostPort(strings.TrimSuffix(addr, "/"))
	_, badPort := parsePort(port)
	plainHost := host == "" || (!strings.Contains(host, "/") && Host{Host: host}.check(1) == nil)
	return scheme, host, port, cmp.Or(err, badPort) == nil && plainHost && (scheme == "http" || scheme == "https")
}

// checkPatroni checks the key patroni. Its errors quote no address, because a URL may have a password.
func (c *Config) checkPatroni() error {
	for i, text := range c.Patroni {
		switch _, _, _, ok := splitPatroni(text); {
		case strings.Contains(text, "@"):
			return keyError("patroni", "number %d in the list has a user or a password; remove them, because Patroni answers GET without", i+1)
		case !ok:
			return keyError("patroni", "number %d in the list is not an address; write host:8008, https://host:8008, :8008 for that port of each host, or auto", i+1)
		}
	}
	if len(c.Patroni) > 0 && len(c.Companion) > 0 {
		return keyError("patroni", "contradicts companion: name only the one that manages the cluster")
	}
	return nil
}

// patroniURLs returns the URLs for the key patroni, without duplicates.
func (c *Config) patroniURLs() (urls []string) {
	for _, text := range c.Patroni {
		scheme, host, port, _ := splitPatroni(text)
		for _, h := range c.Hosts {
			if h.isSocket() {
				h.Host = "localhost"
			}
			if url := scheme + "://" + net.JoinHostPort(cmp.Or(host, h.Host), port); !slices.Contains(urls, url) {
				urls = append(urls, url)
			}
		}
	}
	return urls
}
