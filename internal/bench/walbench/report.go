package walbench

import (
	"encoding/json"
	"fmt"
	"io"
	"math"
	"runtime"
	"slices"
	"strings"
	"text/tabwriter"
)

// A Report has the results of a run.
type Report struct {
	Server  string   `json:"server"`
	Go      string   `json:"go"`
	System  string   `json:"system"`
	CPUs    int      `json:"cpus"`
	Load    []string `json:"load"` // load averages at the start and at the end
	Results []Result `json:"results"`
	Targets []Target `json:"targets"`
}

// A Result has the figures of one path in one workload. A path is a way of sending WAL, such as
// through a relay.
type Result struct {
	Workload string   `json:"workload"`
	Case     string   `json:"case,omitempty"` // variant of the workload
	Path     string   `json:"path"`
	Rounds   int      `json:"rounds"`
	Figures  []Figure `json:"figures"`
}

// A Figure is a measured value: the median over the rounds.
type Figure struct {
	Unit  string  `json:"unit"`
	Value float64 `json:"value"`
	// Ratio compares the path with the first path. In each round, the value of the path is divided
	// by the value of the first path. Ratio is the median of these quotients. For the first path
	// itself, Ratio is 0.
	Ratio float64 `json:"ratio,omitempty"`
}

// A Target is a goal for a figure.
type Target struct {
	What  string  `json:"what"`
	Bound float64 `json:"bound"`
	Most  bool    `json:"most"` // true: Bound is the maximum; false: the minimum
	Got   float64 `json:"got"`
	Unit  string  `json:"unit"`
}

// Met reports whether the goal was reached.
func (t *Target) Met() bool {
	if t.Most {
		return t.Got <= t.Bound
	}
	return t.Got >= t.Bound
}

func newReport() *Report {
	return &Report{Go: runtime.Version(), System: runtime.GOOS + "/" + runtime.GOARCH, CPUs: runtime.NumCPU(), Load: []string{load()}}
}

// find returns a figure, or the zero Figure if it does not exist.
func (r *Report) find(workload, of, path, unit string) Figure {
	for i := range r.Results {
		res := &r.Results[i]
		if res.Workload != workload || res.Case != of || res.Path != path {
			continue
		}
		for _, f := range res.Figures {
			if f.Unit == unit {
				return f
			}
		}
	}
	return Figure{}
}

// want() adds a target. It does nothing if got is 0 or NaN, which means that the value was not
// measured.
func (r *Report) want(what string, most bool, bound float64, unit string, got float64) {
	if got != 0 && !math.IsNaN(got) {
		r.Targets = append(r.Targets, Target{What: what, Bound: bound, Most: most, Got: got, Unit: unit})
	}
}

// median returns the median of values, or 0 if there are none.
func median(values []float64) float64 {
	if len(values) == 0 {
		return 0
	}
	sorted := slices.Sorted(slices.Values(values))
	if n := len(sorted); n%2 == 0 {
		return (sorted[n/2-1] + sorted[n/2]) / 2
	}
	return sorted[len(sorted)/2]
}

// quantile returns the p-quantile of values, or 0 if there are none.
func quantile(values []float64, p float64) float64 {
	if len(values) == 0 {
		return 0
	}
	sorted := slices.Sorted(slices.Values(values))
	return sorted[min(int(p*float64(len(sorted))), len(sorted)-1)]
}

// Write writes the report as text or as JSON.
func (r *Report) Write(w io.Writer, asJSON bool) error {
	if asJSON {
		encoder := json.NewEncoder(w)
		encoder.SetIndent("", "  ")
		return encoder.Encode(r)
	}
	fmt.Fprintf(w, "%s; %s, %s, %d CPUs; load average %s\n", r.Server, r.Go, r.System, r.CPUs, strings.Join(r.Load, ", then "))
	for _, group := range r.groups() {
		fmt.Fprintln(w)
		if err := writeGroup(w, group); err != nil {
			return err
		}
	}
	_, err := fmt.Fprintln(w, "\nBehind ×: the ratio to the first line of the same case, in the same round.")
	if err != nil || len(r.Targets) == 0 {
		return err
	}
	return r.writeTargets(w)
}

// groups returns the results grouped by workload.
func (r *Report) groups() [][]Result {
	var groups [][]Result
	for i := range r.Results {
		if n := len(groups); n > 0 && groups[n-1][0].Workload == r.Results[i].Workload {
			groups[n-1] = append(groups[n-1], r.Results[i])
			continue
		}
		groups = append(groups, []Result{r.Results[i]})
	}
	return groups
}

// writeGroup writes a table with a column for each unit.
func writeGroup(w io.Writer, group []Result) error {
	var units []string
	for i := range group {
		for _, f := range group[i].Figures {
			if !slices.Contains(units, f.Unit) {
				units = append(units, f.Unit)
			}
		}
	}
	table := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	fmt.Fprintf(table, "%s\t\tN\t%s\n", strings.ToUpper(group[0].Workload), strings.Join(units, "\t"))
	for i := range group {
		res := &group[i]
		cells := make([]string, len(units))
		for j, unit := range units {
			cells[j] = "-"
			if k := slices.IndexFunc(res.Figures, func(f Figure) bool { return f.Unit == unit }); k >= 0 {
				cells[j] = res.Figures[k].String()
			}
		}
		fmt.Fprintf(table, "%s\t%s\t%d\t%s\n", res.Case, res.Path, res.Rounds, strings.Join(cells, "\t"))
	}
	return table.Flush()
}

// String returns the value with three significant digits, and the ratio.
func (f Figure) String() string {
	text := digits(f.Value)
	if f.Ratio != 0 {
		text += fmt.Sprintf(" ×%.2f", f.Ratio)
	}
	return text
}

// digits returns three significant digits, or all digits of the integer part.
func digits(v float64) string {
	switch a := math.Abs(v); {
	case a >= 100 || v == 0:
		return fmt.Sprintf("%.0f", v)
	case a >= 10:
		return fmt.Sprintf("%.1f", v)
	case a >= 1:
		return fmt.Sprintf("%.2f", v)
	default:
		return fmt.Sprintf("%.3f", v)
	}
}

func (r *Report) writeTargets(w io.Writer) error {
	table := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	fmt.Fprintln(table, "\nTARGET\tWANTED\tGOT\t")
	for i := range r.Targets {
		t := &r.Targets[i]
		relation, verdict := "≥", "missed"
		if t.Most {
			relation = "≤"
		}
		if t.Met() {
			verdict = "met"
		}
		fmt.Fprintf(table, "%s\t%s %s %s\t%s\t%s\n", t.What, relation, digits(t.Bound), t.Unit, digits(t.Got), verdict)
	}
	return table.Flush()
}
