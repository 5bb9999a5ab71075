package diskspace

import "testing"

func TestCompactionIsDue(t *testing.T) {
	const mib = 1 << 20
	var g garbageGauge
	for i, step := range []struct {
		data, files uint64 // in MiB
		low, due    bool
		left        uint64 // the files after the compaction
	}{
		{data: 900, files: 900},
		{data: 601, files: 900},
		{data: 600, files: 900, due: true, left: 600},
		{data: 600, files: 1247},
		{data: 600, files: 1248, due: true, left: 600},
		{data: 0, files: 600, due: true, left: 100}, // rows that no budget counts
		{data: 0, files: 147},
		{data: 0, files: 10},
		{data: 0, files: 58, due: true, left: 10},
		{data: 7, files: 17},
		{data: 0, files: 17},
		{data: 0, files: 17, low: true, due: true, left: 10},
		{data: 0, files: 13, low: true},
		{data: 0, files: 14, low: true, due: true},
	} {
		if got := g.isDue(step.data*mib, step.files*mib, step.low); got != step.due {
			t.Fatalf("step %d, %+v: due is %v", i, step, got)
		}
		if step.due {
			g.recordCompaction(step.data*mib, step.left*mib)
		}
	}
}
