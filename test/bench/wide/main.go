// Command wide times many operations at several sizes, one at a time, to find those that cost more than what they touch. See
// ../README.md.
package main

import (
	"context"
	"flag"
	"fmt"
	"os"
	"regexp"
	"slices"
	"text/tabwriter"
	"time"

	"github.com/baton-cluster/baton/test/bench/harness"
)

var (
	program = flag.String("new", "bin/baton", "the program to measure")
	only    = flag.String("ops", "", "a regular expression for the operations")
)

// An operation is measured once for each of its sizes. The operation's name says what a size counts.
type operation struct {
	name  string
	sizes []int
	// prepare stores what the operation needs under id, and returns one run of it.
	prepare func(ctx context.Context, s *stage, id string, size int) (func() error, error)
}

func main() {
	harness.Main(harness.Options{Turns: 3, Duration: 300 * time.Millisecond, WarmUp: 100 * time.Millisecond}, measureAll)
}

func measureAll(ctx context.Context, r *harness.Run) error {
	wanted, err := regexp.Compile(*only)
	if err != nil {
		return err
	}
	s := &stage{}
	defer s.close()
	if err := s.start(ctx); err != nil {
		return err
	}
	idle, err := measureIdle(ctx, s)
	if err != nil {
		return err
	}
	table := tabwriter.NewWriter(os.Stdout, 0, 0, 2, ' ', 0)
	defer table.Flush()
	fmt.Fprintln(table, "ms for one operation\tsize\tcaller\tapps\tnodes\telapsed")
	for i, op := range slices.Concat(loginOperations, keyOperations, redisOperations, appOperations("ts"), appOperations("py")) {
		for _, size := range op.sizes {
			if !wanted.MatchString(op.name) {
				continue
			}
			r.Logf("%s: %d", op.name, size)
			ms, err := op.measure(ctx, s, r.Options, fmt.Sprint(i, "-", size), size, idle)
			if err != nil {
				return fmt.Errorf("%s, at %d: %w", op.name, size, err)
			}
			fmt.Fprintf(table, "%s\t%d\t%.2f\t%.2f\t%.2f\t%.2f\n", op.name, size, ms[0], ms[1], ms[2], ms[3])
		}
	}
	return nil
}

// measureIdle returns what each meter counts in a second without work.
func measureIdle(ctx context.Context, s *stage) (harness.Figures, error) {
	if err := harness.Sleep(ctx, 2*time.Second); err != nil {
		return nil, err
	}
	return harness.PerOperation(ctx, s.meters(), func() (int, error) { return 1, harness.Sleep(ctx, time.Second) })
}

// measure returns the median of each meter over the turns, without the idle time, and that of the elapsed time. All are
// in milliseconds.
func (op operation) measure(
	ctx context.Context,
	s *stage,
	o harness.Options,
	id string,
	size int,
	idle harness.Figures,
) ([]float64, error) {
	run, err := op.prepare(ctx, s, id, size)
	if err != nil {
		return nil, err
	}
	repeat := func(d time.Duration) (runs int, each time.Duration, err error) {
		began := time.Now()
		for ; err == nil && (runs == 0 || time.Since(began) < d); runs++ {
			err = run()
		}
		return runs, time.Since(began) / time.Duration(runs), err
	}
	if _, _, err := repeat(o.WarmUp); err != nil {
		return nil, err
	}
	turns := make([][]float64, len(idle)+1)
	for range o.Turns {
		var each time.Duration
		figures, err := harness.PerOperation(ctx, s.meters(), func() (runs int, err error) {
			runs, each, err = repeat(o.Duration)
			return runs, err
		})
		if err != nil {
			return nil, err
		}
		for i, f := range figures {
			turns[i] = append(turns[i], max(f.Value-idle[i].Value*each.Seconds(), 0)/1000)
		}
		turns[len(idle)] = append(turns[len(idle)], each.Seconds()*1000)
	}
	medians := make([]float64, len(turns))
	for i, ms := range turns {
		medians[i] = slices.Sorted(slices.Values(ms))[len(ms)/2]
	}
	return medians, nil
}
