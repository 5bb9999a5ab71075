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
}

// spread is a figure over turns. It has no turns for a side that lacks the figure.
type spread struct {
	Median float64   `json:"median"`
	Min    float64   `json:"min"`
	Max    float64   `json:"max"`
	Turns  []float64 `json:"turns"`
}

func (s *spread) add(value float64) {
	s.Turns = append(s.Turns, value)
	sorted := slices.Sorted(slices.Values(s.Turns))
	n := len(sorted)
	s.Median = (sorted[(n-1)/2] + sorted[n/2]) / 2
	s.Min = sorted[0]
	s.Max = sorted[n-1]
}

func (s spread) String() string {
	switch len(s.Turns) {
	case 0:
		return "-"
	case 1:
		return formatNumber(s.Median)
	}
	return fmt.Sprintf("%s (%s to %s)", formatNumber(s.Median), formatNumber(s.Min), formatNumber(s.Max))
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

// addRound adds one turn of each side.
func (b *benchmark) addRound(round []Figures) {
	first := map[string]float64{}
	for side, figures := range round {
		for _, f := range figures {
			r := b.findRow(f.Name)
			r.Sides[side].add(f.Value)
			if side == 0 {
				first[f.Name] = f.Value
			} else if value, ok := first[f.Name]; ok && len(round) == 2 && f.Value != 0 {
				r.Ratio.add(value / f.Value)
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
	fmt.Fprintln(w, "Each figure is the median of the turns (least to most). Ratios are taken turn by turn.")
	for _, b := range r.Benchmarks {
		table := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
		fmt.Fprintf(table, "\n%s\t%s\tratio\n", b.Name, strings.Join(b.Sides, "\t"))
		for _, f := range b.Figures {
			fmt.Fprintf(table, "  %s", f.Name)
			for _, s := range f.Sides {
				fmt.Fprintf(table, "\t%s", s)
			}
			fmt.Fprintf(table, "\t%s\n", f.Ratio)
		}
		_ = table.Flush()
	}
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
