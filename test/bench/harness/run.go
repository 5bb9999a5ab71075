// Package harness is what the benchmarks share: the loop that drives load, the histogram, alternating turns, and the
// report. See ../README.md.
package harness

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"slices"
	"strings"
	"syscall"
	"time"
)

// Options are the flags that each benchmark has.
type Options struct {
	Turns            int
	Duration, WarmUp time.Duration
	JSON, Quiet      bool
	Benchstat        string
}

func (o *Options) addFlags(f *flag.FlagSet) {
	f.IntVar(&o.Turns, "turns", o.Turns, "turns of each side in each benchmark; medians are over turns")
	f.DurationVar(&o.Duration, "duration", o.Duration, "how long the load of a turn is measured")
	f.DurationVar(&o.WarmUp, "warm-up", o.WarmUp, "how long the load runs before that")
	f.BoolVar(&o.JSON, "json", false, "print the report as one JSON object")
	f.BoolVar(&o.Quiet, "q", false, "print no progress on standard error")
	f.StringVar(&o.Benchstat, "benchstat", "", "also write each turn to this file, in the form that benchstat reads")
}

// Run is one run of a program's benchmarks.
type Run struct {
	Options
	report report
}

// Main parses the command line, calls measure, and prints the report, also after an error. It exits with 1 if measure
// fails, and with 2 for wrong usage.
func Main(defaults Options, measure func(context.Context, *Run) error) {
	r := &Run{Options: defaults, report: report{Machine: thisMachine(), Settings: map[string]string{}}}
	r.addFlags(flag.CommandLine)
	flag.Parse()
	if flag.NArg() > 0 || r.Turns < 1 || r.Duration <= 0 || r.WarmUp < 0 {
		fmt.Fprintln(os.Stderr, "there are only flags; -turns and -duration must be positive, and -warm-up must not be negative")
		os.Exit(2)
	}
	flag.VisitAll(func(f *flag.Flag) { r.report.Settings[f.Name] = f.Value.String() })
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := measure(ctx, r)
	stop()
	if len(r.report.Benchmarks) > 0 {
		err = errors.Join(err, r.report.write(os.Stdout, r.Options))
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

// ListFlag defines a flag whose value is a list of some of the choices, separated by commas.
func ListFlag(name string, choices, defaults []string, usage string) *[]string {
	value := &list{items: defaults, choices: choices}
	flag.Var(value, name, usage+": any of "+strings.Join(choices, ","))
	return &value.items
}

type list struct{ items, choices []string }

func (l *list) String() string { return strings.Join(l.items, ",") }

func (l *list) Set(text string) error {
	l.items = strings.Split(text, ",")
	for _, item := range l.items {
		if !slices.Contains(l.choices, item) {
			return fmt.Errorf("%q is none of %s", item, strings.Join(l.choices, ","))
		}
	}
	return nil
}

// Logf prints a line of progress.
func (o Options) Logf(format string, args ...any) {
	if !o.Quiet {
		fmt.Fprintf(os.Stderr, format+"\n", args...)
	}
}

// Note adds a line to the report, such as what was compared, or why a benchmark was skipped.
func (r *Run) Note(format string, args ...any) {
	r.report.Notes = append(r.report.Notes, fmt.Sprintf(format, args...))
}

// Side is one of the systems, builds or conditions that a benchmark compares.
type Side struct {
	Name string
	Turn func(context.Context) (Figures, error)
}

// Compare lets the sides take turns, and adds their figures to the report, with the ratios of the first side to the
// second. The order is reversed in every other round, so that a drift favours no side.
//
// A third side is the control: another instance of the second. Its ratios to the second show the noise of the run.
func (r *Run) Compare(ctx context.Context, name string, sides ...Side) error {
	return r.CompareTurns(ctx, name, r.Turns, sides...)
}

// CompareOnce is Compare with one turn, for figures that do not depend on the machine's speed.
func (r *Run) CompareOnce(ctx context.Context, name string, sides ...Side) error {
	return r.CompareTurns(ctx, name, 1, sides...)
}

// CompareTurns is Compare with a number of turns other than -turns.
func (r *Run) CompareTurns(ctx context.Context, name string, turns int, sides ...Side) error {
	rounds, err := r.takeTurns(ctx, name, turns, sides)
	if err != nil {
		return err
	}
	b := benchmark{Name: name}
	for _, side := range sides {
		b.Sides = append(b.Sides, side.Name)
	}
	for _, round := range rounds {
		b.addRound(round)
	}
	r.report.Benchmarks = append(r.report.Benchmarks, b)
	return nil
}

// CompareWithEach is CompareTurns without a control: the report has a table for the first side beside each of the others.
func (r *Run) CompareWithEach(ctx context.Context, name string, turns int, sides ...Side) error {
	if len(sides) <= control {
		return r.CompareTurns(ctx, name, turns, sides...)
	}
	rounds, err := r.takeTurns(ctx, name, turns, sides)
	if err != nil {
		return err
	}
	for other := baseline; other < len(sides); other++ {
		b := benchmark{Name: name + " beside " + sides[other].Name, Sides: []string{sides[subject].Name, sides[other].Name}}
		for _, round := range rounds {
			b.addRound([]Figures{round[subject], round[other]})
		}
		r.report.Benchmarks = append(r.report.Benchmarks, b)
	}
	return nil
}

// takeTurns returns the figures of each round, in the order of the sides.
func (r *Run) takeTurns(ctx context.Context, name string, turns int, sides []Side) (rounds [][]Figures, err error) {
	for turn := range turns {
		round := make([]Figures, len(sides))
		for i := range sides {
			if turn%2 == 1 {
				i = len(sides) - 1 - i
			}
			figures, err := sides[i].Turn(ctx)
			if err != nil {
				return nil, fmt.Errorf("%s, %s: %w", name, sides[i].Name, err)
			}
			round[i] = figures
			if len(figures) > 0 {
				r.Logf("%s, turn %d, %s: %s %s", name, turn+1, sides[i].Name, figures[0].Name, formatNumber(figures[0].Value))
			}
		}
		rounds = append(rounds, round)
	}
	return rounds, nil
}
