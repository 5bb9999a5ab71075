package cli

import (
	"slices"
	"testing"
	"time"
)

// TestProcessors: one for work that fits for long enough, all for work that does not,
// and no change back and forth between the two bounds.
func TestProcessors(t *testing.T) {
	work := func(part float64) loadSample {
		return loadSample{time: sampleInterval, cpu: time.Duration(part * float64(sampleInterval))}
	}
	low := slices.Repeat([]loadSample{work(lowLoad)}, lowSamplesMin)
	after := func(more ...loadSample) []loadSample { return slices.Concat(low, more) }
	late, slow := work(0), work(0)
	late.time += lateMax + 1
	slow.disk, slow.writes = 3*diskMax+1, 3
	large, quick := work(0), work(0)
	large.heap = heapMax + 1
	quick.disk, quick.writes = 3*diskMax, 3
	for name, c := range map[string]struct {
		looks []loadSample
		one   bool
	}{
		"at first":              {nil, false},
		"not long enough":       {low[1:], false},
		"long enough":           {low, true},
		"interrupted":           {slices.Concat(low[1:], []loadSample{work(lowLoad + 0.01)}, low[1:]), false},
		"more, and fits still":  {after(work(highLoad), work(highLoad)), true},
		"more than fits":        {after(work(highLoad + 0.01)), false},
		"between, and was more": {after(slices.Concat([]loadSample{work(highLoad + 0.01)}, slices.Repeat([]loadSample{work(highLoad)}, 2*lowSamplesMin))...), false},
		"less again":            {after(slices.Concat([]loadSample{work(highLoad + 0.01)}, low)...), true},
		"late once":             {after(late, work(0), late), true},
		"late twice":            {after(late, late), false},
		"late all the time":     {slices.Repeat([]loadSample{late}, 3*lowSamplesMin), false},
		"a slow disk":           {after(slow), false},
		"a quick disk":          {after(quick), true},
		"a large heap":          {after(large), false},
		"many clients":          {after(loadSample{time: sampleInterval, goroutines: goroutinesMax + 1}), false},
		"busy by the disk":      {after(loadSample{time: sampleInterval, disk: sampleInterval, writes: 1000}), false},
	} {
		t.Run(name, func(t *testing.T) {
			var p processorPolicy
			for _, o := range c.looks {
				before := p.one
				if changed := p.addSample(o); changed != (p.one != before) {
					t.Fatalf("changed: %v, from %v to %v", changed, before, p.one)
				}
			}
			if p.one != c.one {
				t.Fatalf("one: %v, want %v", p.one, c.one)
			}
		})
	}
}
