package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"html"
	"io"
	"os"
	"strings"

	"github.com/heliosdb/helios/internal/bench/rivals"
)

func main() {
	svg, err := draw(os.Stdin, os.Args[1:])
	if err == nil {
		_, err = os.Stdout.WriteString(svg)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "picture:", err)
		os.Exit(1) //nolint:forbidigo // this is main
	}
}

// A report has the fields that the picture needs.
type report struct {
	Server  string `json:"server"`
	CPUs    int    `json:"cpus"`
	Conns   int    `json:"connections"`
	Results []struct {
		Driver  string `json:"driver"`
		Clients int    `json:"clients"`
		Speed   struct {
			Ratio float64 `json:"ratio"`
		} `json:"ops_per_second"`
	} `json:"results"`
}

// ratio returns the throughput of helios divided by that of pgxpool.
func (r *report) ratio() (ratio float64, clients int, err error) {
	for _, line := range r.Results {
		if line.Driver == rivals.NameHelios && line.Speed.Ratio > 0 {
			return line.Speed.Ratio, line.Clients, nil
		}
	}
	return 0, 0, errors.New("it has no throughput of helios")
}

// Sizes in pixels.
const (
	width, margin = 720, 16
	head, group   = 56, 74 // heights
	bar, longest  = 18, 540
	barsBegin     = 80
)

// draw returns the picture, with two bars for each title.
func draw(in io.Reader, titles []string) (string, error) {
	var r report
	var clients int
	ratios, highest, reports := make([]float64, len(titles)), 1.0, json.NewDecoder(in)
	for i, title := range titles {
		r = report{}
		err := reports.Decode(&r)
		if err == nil {
			ratios[i], clients, err = r.ratio()
		}
		if err != nil {
			return "", fmt.Errorf("the report for %q: %w", title, err)
		}
		highest = max(highest, ratios[i])
	}
	var svg strings.Builder
	text := func(x, y int, style, content string) {
		fmt.Fprintf(&svg, "<text x=\"%d\" y=\"%d\"%s>%s</text>\n", x, y, style, html.EscapeString(content))
	}
	row := func(y int, name, color string, ratio float64) {
		length := int(longest * ratio / highest)
		text(margin, y+bar-4, "", name)
		fmt.Fprintf(&svg, "<rect x=\"%d\" y=\"%d\" width=\"%d\" height=\"%d\" fill=\"%s\"/>\n", barsBegin, y, length, bar, color)
		text(barsBegin+length+6, y+bar-4, "", fmt.Sprintf("×%.1f", ratio))
	}
	fmt.Fprintf(&svg, "<svg xmlns=\"http://www.w3.org/2000/svg\" width=\"%d\" height=\"%d\" font-family=\"sans-serif\" font-size=\"14\" fill=\"#222\">\n", width, head+group*len(titles))
	svg.WriteString("<rect width=\"100%\" height=\"100%\" fill=\"#fff\"/>\n")
	text(margin, 24, ` font-size="16" font-weight="bold"`, fmt.Sprintf("Reads a second: %d goroutines read one row each", clients))
	version, _, _ := strings.Cut(r.Server, ",")
	text(margin, 43, ` font-size="12" fill="#555"`, fmt.Sprintf("%d connections to a node; clients and servers share %d cores; %s", r.Conns, r.CPUs, version))
	for i, title := range titles {
		y := head + group*i
		text(margin, y+16, ` font-weight="bold"`, title)
		row(y+24, rivals.NamePool, "#999", 1)
		row(y+26+bar, rivals.NameHelios, "#e08a00", ratios[i])
	}
	return svg.String() + "</svg>\n", nil
}
