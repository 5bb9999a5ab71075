package harness

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"text/tabwriter"
)

// report is what a run has found.
type report struct {
	Machine    machine           `json:"machine"`
	Settings   map[string]string `json:"settings"` // all flags
	Notes      []string          `json:"notes,omitempty"`
	Benchmarks []benchmark       `json:"benchmarks"`
}

type benchmark struct {
	Name    string   `json:"name"`
	Sides   []string `json:"sides"`
	Figures []row    `json:"figures"`
}

// row is one figure of all sides.
type row struct {
	Name  string   `json:"name"`
	Sides []spread `json:"sides"`
	// Ratio pairs the turns that followed each other, because a machine's speed changes less between neighbours than
	// from minute to minute.
	Ratio spread `json:"ratio,omitzero"`
	// Noise is the same ratio for the control, which would be 1 on a perfect machine.
	Noise spread `json:"noise,omitzero"`
}

// spread is a figure over turns. It has no turns for a side that lacks the figure.
type spread struct {
	Median float64   `json:"median"`
	Min    float64   `json:"min"`
	Max    float64   `json:"max"`
	Q1     float64   `json:"q1"` // the lower quartile
	Q3     float64   `json:"q3"` // the upper quartile
	Turns  []float64 `json:"turns"`
}

func (s *spread) add(value float64) {
	s.Turns = append(s.Turns, value)
	sorted := slices.Sorted(slices.Values(s.Turns))
	n := len(sorted)
	s.Median = (sorted[(n-1)/2] + sorted[n/2]) / 2
	s.Min = sorted[0]
	s.Max = sorted[n-1]
	s.Q1 = sorted[n/4]
	s.Q3 = sorted[n-1-n/4]
}

func (s spread) String() string { return s.format(s.Min, s.Max) }

func (s spread) withQuartiles() string { return s.format(s.Q1, s.Q3) }

func (s spread) format(low, high float64) string {
	switch len(s.Turns) {
	case 0:
		return "-"
	case 1:
		return formatNumber(s.Median)
	}
	return fmt.Sprintf("%s (%s to %s)", formatNumber(s.Median), formatNumber(low), formatNumber(high))
}

// formatNumber shows at least three significant digits of a number from 1.
func formatNumber(v float64) string {
	switch {
	case v >= 100 || v == 0:
		return fmt.Sprintf("%.0f", v)
	case v >= 10:
		return fmt.Sprintf("%.1f", v)
	}
	return fmt.Sprintf("%.2f", v)
}

// The places of the sides in a benchmark; see Run.Compare.
const (
	subject = iota
	baseline
	control
)

// addRound adds one turn of each side.
func (b *benchmark) addRound(round []Figures) {
	base := map[string]float64{}
	if len(round) > baseline {
		for _, f := range round[baseline] {
			base[f.Name] = f.Value
		}
	}
	for side, figures := range round {
		for _, f := range figures {
			r := b.findRow(f.Name)
			r.Sides[side].add(f.Value)
			switch divisor := base[f.Name]; {
			case divisor == 0:
			case side == subject:
				r.Ratio.add(f.Value / divisor)
			case side == control:
				r.Noise.add(f.Value / divisor)
			}
		}
	}
}

// findRow adds the row if it is missing.
func (b *benchmark) findRow(name string) *row {
	i := slices.IndexFunc(b.Figures, func(r row) bool { return r.Name == name })
	if i < 0 {
		i = len(b.Figures)
		b.Figures = append(b.Figures, row{Name: name, Sides: make([]spread, len(b.Sides))})
	}
	return &b.Figures[i]
}

func (r report) write(w io.Writer, o Options) error {
	if o.JSON {
		if err := WriteJSON(w, r); err != nil {
			return err
		}
	} else {
		r.writeTables(w)
	}
	if o.Benchstat == "" {
		return nil
	}
	return os.WriteFile(o.Benchstat, r.formatBenchstat(), 0o644)
}

// WriteJSON writes a result as one line of JSON.
func WriteJSON(w io.Writer, result any) error {
	encoder := json.NewEncoder(w)
	encoder.SetEscapeHTML(false)
	return encoder.Encode(result)
}

func (r report) writeTables(w io.Writer) {
	m := r.Machine
	fmt.Fprintf(w, "%s, %d processors, %s %s, %s, files on %s\n", m.CPU, m.Processors, m.OS, m.Kernel, m.Go, m.Disk)
	for _, note := range r.Notes {
		fmt.Fprintln(w, note)
	}
	fmt.Fprintln(w, "Each figure is the median of the turns (least to most). Ratios are taken turn by turn: median (quartiles).")
	for _, b := range r.Benchmarks {
		b.writeTable(w)
	}
}

// writeTable shows a control only by its ratios.
func (b benchmark) writeTable(w io.Writer) {
	shown := min(len(b.Sides), control)
	hasControl := len(b.Sides) > control
	table := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	fmt.Fprintf(table, "\n%s\t%s\tratio", b.Name, strings.Join(b.Sides[:shown], "\t"))
	if hasControl {
		fmt.Fprintf(table, "\t%s beside itself", b.Sides[baseline])
	}
	for _, f := range b.Figures {
		fmt.Fprintf(table, "\n  %s", f.Name)
		for _, s := range f.Sides[:shown] {
			fmt.Fprintf(table, "\t%s", s)
		}
		fmt.Fprintf(table, "\t%s", f.Ratio.withQuartiles())
		if hasControl {
			fmt.Fprintf(table, "\t%s", f.Noise.withQuartiles())
		}
	}
	fmt.Fprintln(table)
	_ = table.Flush()
}

// formatBenchstat returns each figure of each turn as a line of a Go benchmark.
func (r report) formatBenchstat() []byte {
	var out bytes.Buffer
	fmt.Fprintf(&out, "goos: %s\ncpu: %s\n", r.Machine.OS, r.Machine.CPU)
	for _, b := range r.Benchmarks {
		for _, f := range b.Figures {
			for side, s := range f.Sides {
				name := strings.ReplaceAll(b.Name+"/side="+b.Sides[side], " ", "_")
				for _, value := range s.Turns {
					fmt.Fprintf(&out, "Benchmark/%s 1 %g %s\n", name, value, f.Name)
				}
			}
		}
	}
	return out.Bytes()
}
