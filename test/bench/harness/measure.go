package harness

import (
	"context"
	"errors"
	"iter"
	"slices"
)

// Figure is one number that a turn has measured. Its name ends with its unit, such as p99_us.
type Figure struct {
	Name  string
	Value float64
}

// Figures are the result of one turn of one side.
type Figures []Figure

// Meter reads counters that only rise, such as processor times. It returns the same figures each time.
type Meter func(context.Context) (Figures, error)

// Measure warms a load up, and drives it for the time of a turn. It returns its rate, its latencies, and how much each
// counter of the meters has risen for one operation.
func (o Options) Measure(ctx context.Context, load Load, meters ...Meter) (Figures, error) {
	if _, err := load.runAndSettle(ctx, o.WarmUp); err != nil {
		return nil, err
	}
	var result Result
	costs, err := PerOperation(ctx, meters, func() (operations int, err error) {
		result, err = load.runAndSettle(ctx, o.Duration)
		return result.Latency.Count(), err
	})
	if err != nil {
		return nil, err
	}
	latency := result.Latency
	figures := Figures{{"ops_per_s", float64(latency.Count()) / result.Took.Seconds()}}
	figures = append(figures, latency.Figures("")...)
	if load.Rate == 0 {
		figures = append(figures, Figure{"p99_corrected_us", float64(latency.corrected(latency.Percentile(50)).Percentile(99))})
	}
	return append(figures, costs...), nil
}

// PerOperation returns how much each counter of the meters rises for one of the operations that work does. The first
// meter is read last before the work and first after it, so that it does not count what the other meters cost.
func PerOperation(ctx context.Context, meters []Meter, work func() (operations int, err error)) (Figures, error) {
	before, err := readMeters(ctx, meters, slices.Backward)
	if err != nil {
		return nil, err
	}
	operations, err := work()
	if err != nil {
		return nil, err
	}
	if operations == 0 {
		return nil, errors.New("no operation was measured: raise -duration")
	}
	figures, err := readMeters(ctx, meters, slices.All)
	for i, f := range figures {
		figures[i] = Figure{f.Name + "_per_op", (f.Value - before[i].Value) / float64(operations)}
	}
	return figures, err
}

// readMeters reads the meters in the given order, and returns their figures in the order of the slice.
func readMeters(ctx context.Context, meters []Meter, order func([]Meter) iter.Seq2[int, Meter]) (_ Figures, err error) {
	figures := make([]Figures, len(meters))
	for i, read := range order(meters) {
		if figures[i], err = read(ctx); err != nil {
			return nil, err
		}
	}
	return slices.Concat(figures...), nil
}
