package diskspace

import (
	"testing"
	"time"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store"
	"github.com/baton-cluster/baton/store/state"
)

// TestThrottleBoundsSmallWrites: many small writes together get no more than the throttle allows in a second.
func TestThrottleBoundsSmallWrites(t *testing.T) {
	s := store.New()
	s.SetVoters(1, []string{"w"})
	res, _ := s.Apply(2, &wire.Entry{Commands: []*wire.Command{
		{Kind: &wire.Command_InitCluster{InitCluster: &wire.InitCluster{ClusterId: []byte("c"), FeatureLevel: wire.FeatureLevel}}},
		{Kind: &wire.Command_RegisterWorker{RegisterWorker: &wire.RegisterWorker{Id: "w", Nonce: []byte("n")}}},
	}})
	low := &wire.ReportDisk{Owner: &wire.Owner{Worker: "w", Incarnation: res[1].GetEpoch()}, Low: true}
	s.Apply(3, &wire.Entry{Commands: []*wire.Command{{Kind: &wire.Command_ReportDisk{ReportDisk: low}}}})
	write := &wire.Command{Kind: &wire.Command_Write{Write: &wire.Write{Changes: []*wire.Change{{Key: "k", Value: make([]byte, 2000)}}}}}
	cmds := make([]*wire.Command, 2000)
	for i := range cmds {
		cmds[i] = write
	}
	NewThrottle(func(fn func(*state.Reader)) { fn(s.Reader) }, frozenClock{}).Screen(cmds)
	passed := 0
	for _, c := range cmds {
		if c == write {
			passed++
		}
	}
	if want := throttleBytesPerSecond / store.StoredBytes(write); passed != want {
		t.Errorf("%d writes have passed, want %d", passed, want)
	}
}

type frozenClock struct{ env.OSClock }

func (frozenClock) Now() time.Duration { return time.Hour }
