package main

import (
	"strings"
	"testing"
)

func TestBarsAreAsLongAsTheirRatios(t *testing.T) {
	const report = `{"results": [{"driver": "pgxpool", "ops_per_second": {"ratio": 1}}, {"driver": "helios", "clients": 512, "ops_per_second": {"ratio": 4}}]}`
	svg, err := draw(strings.NewReader(report), []string{"a <b>"})
	for _, want := range []string{`width="135"`, `width="540"`, "×4.0", "512 goroutines", "a &lt;b&gt;"} {
		if err != nil || !strings.Contains(svg, want) {
			t.Errorf("the picture lacks %s (%v):\n%s", want, err, svg)
		}
	}
	if _, err := draw(strings.NewReader(report), []string{"first", "second"}); err == nil || !strings.Contains(err.Error(), "second") {
		t.Errorf("with a report too few: %v, want an error that names its title", err)
	}
}
