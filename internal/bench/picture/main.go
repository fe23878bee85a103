package main

import (
	"encoding/json"
	"fmt"
	"html"
	"io"
	"os"
	"slices"
	"strings"
)

func main() {
	svg, err := draw(os.Stdin)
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
	Results []line `json:"results"`
}

type line struct {
	Workload  string                  `json:"workload"`
	Setup     string                  `json:"setup"`
	Instances int                     `json:"instances"`
	CPU       struct{ Ratio float64 } `json:"primary_cpu_ns_per_read"`
	Speed     struct{ Ratio float64 } `json:"reads_per_second"`
}

// groups are the parts of the picture. Each has a bar for pgx, one with a tracker, and one without.
var groups = []struct {
	title, workload string
	setups          [2]string
	figure          func(*line) float64
}{
	{"The primary's CPU time for a read of 1,000 rows (less is better)", "rows", [2]string{"tracker", "catch_up"}, cpu},
	{"The same for a read of one row", "row", [2]string{"tracker", "catch_up"}, cpu},
	{"Reads a second when the servers are saturated (more is better)", "saturated", [2]string{"tracker+spill", "spill"}, speed},
}

func cpu(l *line) float64   { return l.CPU.Ratio }
func speed(l *line) float64 { return l.Speed.Ratio }

// Sizes in pixels.
const (
	width, margin = 720, 16
	head, group   = 56, 94 // heights
	bar, one      = 18, 220
	barsBegin     = 170
)

// read returns the last report, with the results of all.
func read(in io.Reader) (all report, err error) {
	for reports := json.NewDecoder(in); reports.More(); {
		var r report
		if err := reports.Decode(&r); err != nil {
			return all, err
		}
		all = report{r.Server, r.CPUs, append(all.Results, r.Results...)}
	}
	return all, nil
}

// ratios returns a figure of each run of a set-up, in order.
func (r *report) ratios(workload, setup string, figure func(*line) float64) (ratios []float64) {
	for i := range r.Results {
		if l := &r.Results[i]; l.Workload == workload && l.Setup == setup && figure(l) > 0 {
			ratios = append(ratios, figure(l))
		}
	}
	slices.Sort(ratios)
	return ratios
}

// draw returns the picture.
func draw(in io.Reader) (string, error) {
	r, err := read(in)
	if err != nil {
		return "", err
	}
	var svg strings.Builder
	text := func(x, y int, style, content string) {
		fmt.Fprintf(&svg, "<text x=\"%d\" y=\"%d\"%s>%s</text>\n", x, y, style, html.EscapeString(content))
	}
	row := func(y int, name, color string, ratio float64, spread string) {
		length := int(one * ratio)
		text(margin, y+bar-4, "", name)
		fmt.Fprintf(&svg, "<rect x=\"%d\" y=\"%d\" width=\"%d\" height=\"%d\" fill=\"%s\"/>\n", barsBegin, y, length, bar, color)
		text(barsBegin+length+6, y+bar-4, "", fmt.Sprintf("×%.2f%s", ratio, spread))
	}
	fmt.Fprintf(&svg, "<svg xmlns=\"http://www.w3.org/2000/svg\" width=\"%d\" height=\"%d\" font-family=\"sans-serif\" font-size=\"14\" fill=\"#222\">\n", width, head+group*len(groups))
	svg.WriteString("<rect width=\"100%\" height=\"100%\" fill=\"#fff\"/>\n")
	runs := 0
	for i, g := range groups {
		y := head + group*i
		text(margin, y+16, ` font-weight="bold"`, g.title)
		row(y+24, "pgx on the primary", "#999", 1, "")
		for j, setup := range g.setups {
			all := r.ratios(g.workload, setup, g.figure)
			if runs = len(all); runs == 0 {
				return "", fmt.Errorf("no report has the workload %s with the set-up %s", g.workload, setup)
			}
			median := (all[(runs-1)/2] + all[runs/2]) / 2
			row(y+24+(j+1)*(bar+2), "helios, "+strings.ReplaceAll(setup, "+", ", "), "#e08a00", median, fmt.Sprintf(" (%.2f to %.2f)", all[0], all[runs-1]))
		}
	}
	version, _, _ := strings.Cut(r.Server, ",")
	text(margin, 24, ` font-size="16" font-weight="bold"`, fmt.Sprintf("%d instances read beside a writer, with one replica and no stale read", r.Results[0].Instances))
	text(margin, 43, ` font-size="12" fill="#555"`, fmt.Sprintf("median and range of %d runs; clients and servers share %d cores; %s", runs, r.CPUs, version))
	return svg.String() + "</svg>\n", nil
}
