package walbench

import (
	"context"
	"fmt"
	"time"

	"github.com/heliosdb/helios/internal/bench/sidebyside"
)

// A measure has the measured values by unit.
type measure map[string]float64

// A path is one of the ways of sending WAL that are compared.
type path struct {
	name string
	run  func(ctx context.Context) (measure, error) // measures one turn
}

// fewest is the minimum number of rounds, so that the median is meaningful.
const fewest = 3

// turns() runs the paths in rounds, for about b.Duration. The order rotates, and every other round
// is in reverse order. The function before is called before each round, unless it is nil.
func (b *bench) turns(ctx context.Context, workload, of string, units []string, paths []path, before func(context.Context) error) error {
	all := make([]map[string][]float64, len(paths))
	for i := range all {
		all[i] = map[string][]float64{}
	}
	rounds := 0
	for begun := time.Now(); rounds < b.fewest() || time.Since(begun) < b.Duration; rounds++ {
		if before != nil {
			if err := before(ctx); err != nil {
				return fmt.Errorf("%s: %w", workload, err)
			}
		}
		for _, i := range sidebyside.Order(len(paths), rounds) {
			m, err := paths[i].run(ctx)
			if err != nil {
				return fmt.Errorf("%s: %s: %w", workload, paths[i].name, err)
			}
			for unit, v := range m {
				all[i][unit] = append(all[i][unit], v)
			}
		}
	}
	for i, p := range paths {
		res := Result{Workload: workload, Case: of, Path: p.name, Rounds: rounds}
		for _, unit := range units {
			if values := all[i][unit]; len(values) > 0 {
				res.Figures = append(res.Figures, figureOf(unit, values, all[0][unit], i > 0))
			}
		}
		b.report.Results = append(b.report.Results, res)
	}
	return nil
}

// fewest returns the minimum number of rounds.
func (b *bench) fewest() int {
	if b.Short {
		return 1
	}
	return fewest
}

// figureOf combines the values of all rounds. If compared is true, the figure also has the ratio of
// values to baseline.
func figureOf(unit string, values, baseline []float64, compared bool) Figure {
	f := Figure{Unit: unit, Value: median(values)}
	if !compared || len(values) != len(baseline) {
		return f
	}
	var ratios []float64
	for i := range values {
		if baseline[i] > 0 {
			ratios = append(ratios, values[i]/baseline[i])
		}
	}
	f.Ratio = median(ratios)
	return f
}

// add records figures that are not compared with others.
func (b *bench) add(workload, of, name string, figures ...Figure) {
	b.report.Results = append(b.report.Results, Result{Workload: workload, Case: of, Path: name, Rounds: 1, Figures: figures})
}
