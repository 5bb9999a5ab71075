package server_test

import (
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"testing"

	"github.com/baton-cluster/baton/server"
	"github.com/baton-cluster/baton/test/rig"
)

func TestGarbageCollectorIsTunedOnlyOnRequest(t *testing.T) {
	const defaultPercent = 100
	t.Setenv("GOGC", "")
	t.Setenv("GOMEMLIMIT", "")
	defer debug.SetGCPercent(debug.SetGCPercent(defaultPercent))
	// With a heap of 40 MiB, the tuned percentage would happen to be the default.
	defer runtime.KeepAlive(make([]byte, 100<<20))
	runtime.GC()
	for _, tune := range []bool{false, true} {
		node, err := server.Open(rig.Context(t), server.Config{TuneGC: tune})
		rig.Must(t, err)
		percent := []metrics.Sample{{Name: "/gc/gogc:percent"}}
		metrics.Read(percent)
		rig.Must(t, node.Close())
		if got := percent[0].Value.Uint64(); (got != defaultPercent) != tune {
			t.Errorf("with TuneGC %v, the percentage is %d", tune, got)
		}
	}
}
