package harness

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"os"
	"runtime"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// TestNewBenchmark defines only an operation, and gets alternating turns, ratios, JSON and a table.
func TestNewBenchmark(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := &Run{Options: Options{Turns: 3, Duration: time.Second, WarmUp: time.Second, Quiet: true}}
		var order []string
		side := func(name string, latency time.Duration) Side {
			var spent atomic.Int64
			meter := func(context.Context) (Figures, error) { return Figures{{"coins", float64(spent.Load())}}, nil }
			return Side{name, func(ctx context.Context) (Figures, error) {
				order = append(order, name)
				return r.Measure(ctx, Load{Clients: 2, Do: func(ctx context.Context, _ int) error {
					spent.Add(3)
					return Sleep(ctx, latency)
				}}, meter)
			}}
		}
		if err := r.Compare(t.Context(), "nap", side("a", 7*time.Millisecond), side("b", 14*time.Millisecond)); err != nil {
			t.Fatal(err)
		}
		if got := strings.Join(order, ""); got != "abbaab" {
			t.Errorf("the order of the turns is %s", got)
		}

		var text bytes.Buffer
		var decoded report
		if err := errors.Join(r.report.write(&text, Options{JSON: true}), json.Unmarshal(text.Bytes(), &decoded)); err != nil {
			t.Fatal(err)
		}
		b := decoded.Benchmarks[0]
		if got := b.findRow("ops_per_s").Ratio.String(); got != "2.00 (2.00 to 2.00)" {
			t.Errorf("the ratio of the rates is %s", got)
		}
		if got := b.findRow("coins_per_op").Sides[1].Turns; !slices.Equal(got, []float64{3, 3, 3}) {
			t.Errorf("an operation costs %v", got)
		}
		text.Reset()
		r.report.writeTables(&text)
		if !strings.Contains(text.String(), "0.50 (0.50 to 0.50)") {
			t.Errorf("the table lacks the ratio of the latencies:\n%s", &text)
		}
		if n := bytes.Count(r.report.formatBenchstat(), []byte("Benchmark/nap/side=b 1 3 coins_per_op\n")); n != 3 {
			t.Errorf("benchstat gets %d turns", n)
		}
	})
}

// TestRatiosPairTurns: the machine is half as fast in the second round.
func TestRatiosPairTurns(t *testing.T) {
	b := benchmark{Sides: []string{"a", "b"}}
	b.addRound([]Figures{{{"rate", 2000}, {"lost", 0}}, {{"rate", 1000}, {"lost", 0}, {"own", 1}}})
	b.addRound([]Figures{{{"rate", 1000}}, {{"rate", 500}}})
	rate := b.findRow("rate")
	if rate.Sides[0].String() != "1500 (1000 to 2000)" || rate.Ratio.String() != "2.00 (2.00 to 2.00)" {
		t.Errorf("%+v", rate)
	}
	for _, name := range []string{"lost", "own"} {
		if ratio := b.findRow(name).Ratio; ratio.Turns != nil {
			t.Errorf("%s has the ratio %v", name, ratio)
		}
	}
}

// TestControlShowsNoise: the quartiles ignore the control's one wild turn.
func TestControlShowsNoise(t *testing.T) {
	b := benchmark{Name: "put", Sides: []string{"new", "old", "control"}}
	for _, again := range []float64{90, 100, 100, 110, 500} {
		b.addRound([]Figures{{{"cpu", 80}}, {{"cpu", 100}}, {{"cpu", again}}})
	}
	var text strings.Builder
	b.writeTable(&text)
	want := "put new old ratio old beside itself cpu 80.0 (80.0 to 80.0) 100 (100 to 100) 0.80 (0.80 to 0.80) 1.00 (1.00 to 1.10)"
	if got := strings.Join(strings.Fields(text.String()), " "); got != want {
		t.Errorf("the table is\n%s", &text)
	}
}

func TestFirstSideIsComparedWithEachOther(t *testing.T) {
	side := func(name string, rate float64) Side {
		return Side{name, func(context.Context) (Figures, error) { return Figures{{"ops_per_s", rate}}, nil }}
	}
	r := &Run{Options: Options{Quiet: true}}
	if err := r.CompareWithEach(t.Context(), "put", 3, side("new", 12), side("old", 6), side("peer", 4)); err != nil {
		t.Fatal(err)
	}
	var ratios []float64
	for _, b := range r.report.Benchmarks {
		ratios = append(ratios, b.Figures[0].Ratio.Turns...)
	}
	if !slices.Equal(ratios, []float64{2, 2, 2, 3, 3, 3}) {
		t.Errorf("the ratios are %v", ratios)
	}
}

func TestSettlingCountsInCostsButNotInTheRate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		spent := 0.0
		load := Load{
			Clients: 1,
			Do:      func(ctx context.Context, _ int) error { return Sleep(ctx, 100*time.Millisecond) },
			Settle: func(ctx context.Context) error {
				spent += 50
				return Sleep(ctx, time.Minute)
			},
		}
		meter := func(context.Context) (Figures, error) { return Figures{{"work", spent}}, nil }
		got, err := Options{Duration: 950 * time.Millisecond}.Measure(t.Context(), load, meter)
		if err != nil || got[0] != (Figure{"ops_per_s", 10}) || got[len(got)-1] != (Figure{"work_per_op", 5}) {
			t.Errorf("%v: %v", got, err)
		}
	})
}

func TestFirstMeterOmitsTheCostOfOthers(t *testing.T) {
	spent := 0.0
	cheap := func(context.Context) (Figures, error) { return Figures{{"inner", spent}}, nil }
	costly := func(context.Context) (Figures, error) {
		spent += 100
		return Figures{{"outer", spent}}, nil
	}
	got, err := PerOperation(t.Context(), []Meter{cheap, costly}, func() (int, error) {
		spent += 6
		return 2, nil
	})
	if err != nil || !slices.Equal(got, Figures{{"inner_per_op", 3}, {"outer_per_op", 53}}) {
		t.Errorf("%v: %v", got, err)
	}
}

func TestLoadWithRateCountsTheQueue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		stall := 500 * time.Millisecond
		result, err := Load{Clients: 1, Rate: 100, Do: func(context.Context, int) error {
			time.Sleep(stall)
			stall = 0
			return nil
		}}.RunFor(t.Context(), 995*time.Millisecond)
		if err != nil || result.Latency.Count() != 100 || result.Latency.Percentile(75) < 240_000 {
			t.Errorf("%d operations, p75 %d µs: %v", result.Latency.Count(), result.Latency.Percentile(75), err)
		}
	})
}

func TestLoadEnds(t *testing.T) {
	broken := errors.New("broken")
	idle := func(ctx context.Context, _ int) error { return Sleep(ctx, time.Millisecond) }
	if _, err := (Load{Clients: 2, Do: func(context.Context, int) error { return broken }}).RunFor(t.Context(), time.Hour); err != broken {
		t.Errorf("after a failed operation: %v", err)
	}
	if _, err := (Load{Clients: 2, Do: idle}).Run(t.Context(), func(context.Context) error { return broken }); err != broken {
		t.Errorf("after a failure beside the load: %v", err)
	}
	var calls atomic.Int64
	result, err := Load{Clients: 3, Do: func(context.Context, int) error {
		if calls.Add(1) > 10 {
			return ErrDone
		}
		return nil
	}}.Run(t.Context(), nil)
	if err != nil || result.Latency.Count() != 10 {
		t.Errorf("%d of 10 operations: %v", result.Latency.Count(), err)
	}
}

// TestCorrected: one request in a hundred takes 100 ms where 1 ms is usual. Its client would have sent 99 more.
func TestCorrected(t *testing.T) {
	h := HistogramOf(append(slices.Repeat([]int64{1000}, 99), 100_000))
	c := h.corrected(1000)
	if c.Count() != 199 || c.Percentile(90) < 70_000 {
		t.Errorf("%d values, p90 %d µs", c.Count(), c.Percentile(90))
	}
	if same := h.corrected(0); same.Count() != h.Count() {
		t.Errorf("without an interval %d values became %d", h.Count(), same.Count())
	}
}

func TestSystemFiles(t *testing.T) {
	for stat, want := range map[string]int{"42 (a) b) R 7 1 1 0": 7, "": 0} {
		if got := parseParent([]byte(stat)); got != want {
			t.Errorf("the parent in %q is %d", stat, got)
		}
	}
	if got := parseSleeps([]byte("Name:\tbaton\nnonvoluntary_ctxt_switches:\t5\nvoluntary_ctxt_switches:\t42\n")); got != 42 {
		t.Errorf("%d sleeps, want 42", got)
	}
	mounts := "/dev/a / ext4 rw 0 0\ntmpfs /tmp tmpfs rw 0 0\n"
	for dir, want := range map[string]string{"/tmp": "tmpfs", "/tmp/x": "tmpfs", "/tmpx": "ext4"} {
		if got := fileSystem(mounts, dir); got != want {
			t.Errorf("%s: %s, want %s", dir, got, want)
		}
	}
	if runtime.GOOS != "linux" {
		return
	}
	if _, err := ProcessorTime(os.Getpid()); err != nil {
		t.Error(err)
	}
	if sleeps, err := countSleeps(os.Getpid()); err != nil || sleeps == 0 {
		t.Errorf("%d sleeps: %v", sleeps, err)
	}
	if !slices.Contains(findChildren([]int{os.Getppid()}), os.Getpid()) {
		t.Error("this process is no child of its parent")
	}
}
