package worker

import (
	"math"
	"testing"

	"github.com/baton-cluster/baton/worker/handler"
)

// sleepAll lets worker a put its sessions to sleep, however recently they have changed.
func (w *world) sleepAll() {
	w.log.SkipLag()
	(&sleeper{w: w.workers["a"]}).sweep(math.MaxUint64, 0)
}

// D6: the log has no record of a listener, which reads under its owner's lease.
func TestSleepLeavesActiveSessions(t *testing.T) {
	w := newWorld(t, "a")
	w.open("a", "attached", false)
	w.leave("idle")
	w.listen(w.leave("listened")).attached()
	w.sleepAll()
	for id, want := range map[string]string{"attached": "a", "idle": "", "listened": "a"} {
		if got := w.row(id).GetOwner().GetWorker(); got != want {
			t.Errorf("%s is at %q", id, got)
		}
	}
	if w.workers["a"].findSession("idle") != nil {
		t.Error("the worker keeps the sleeping session in memory")
	}
}

func TestSleepLeavesLiveState(t *testing.T) {
	w := newWorldWith(t, func(app *testApp) {
		app.OnFreeze(func(string, handler.Fence) ([]byte, error) { return nil, nil })
	}, "a")
	w.leave("s")
	w.sleepAll()
	if w.row("s").GetOwner().GetWorker() != "a" {
		t.Error("the session sleeps without its live state")
	}
}
