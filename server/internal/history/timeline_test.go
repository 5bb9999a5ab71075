package history

import (
	"slices"
	"testing"
	"time"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/internal/measure/histogram"
	"github.com/baton-cluster/baton/internal/measure/meter"
)

func TestTimelineSpreadsIntervalsOverSteps(t *testing.T) {
	var calls, tasks histogram.Durations
	for range 39 {
		calls.Record(0)
	}
	tasks.Record(time.Minute)
	load := meter.Load{Methods: map[meter.Method]meter.MethodLoad{
		{Kind: meter.Call.String(), Name: "add"}: {Times: calls, Errors: map[string]uint64{"handler_error": 20}},
		{Kind: meter.Task.String(), Name: "pay"}: {Times: tasks},
	}}
	req := excerptRequest{Since: 30 * time.Second, Steps: 3}
	a, b := make(timeline, req.Steps), make(timeline, req.Steps)
	a.addInterval(req.Since, 35*time.Second, 25*time.Second, load) // half of it is before the window
	b.addInterval(req.Since, 12500*time.Millisecond, 2500*time.Millisecond, load)
	want := []admin.LoadStep{{CallsPerS: 2, ErrorsPerS: 1}, {CallsPerS: 1, ErrorsPerS: 0.5}, {CallsPerS: 3, ErrorsPerS: 1.5}}
	if got := mergeTimelines([]excerpt{{Timeline: a}, {Timeline: b}, {}}, req); !slices.Equal(got, want) {
		t.Errorf("got %+v, want %+v", got, want)
	}
}
