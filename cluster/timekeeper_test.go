package cluster

import (
	"math/rand/v2"
	"testing"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store"
)

// TestJumpIsAtMostItsOutage: three clocks differ by up to 1.5 s, any two of them respond, and each read takes some time.
func TestJumpIsAtMostItsOutage(t *testing.T) {
	const ms = 1000
	rng := rand.New(rand.NewPCG(1, 2))
	for range 100 {
		s := store.New()
		apply := func(cmds ...*wire.Command) { s.Apply(s.Index()+1, &wire.Entry{Commands: cmds}) }
		apply(&wire.Command{Kind: &wire.Command_InitCluster{InitCluster: &wire.InitCluster{ClusterId: make([]byte, wire.IDBytes)}}})
		skews := []int64{0, rng.Int64N(1500 * ms), rng.Int64N(1500 * ms)}
		offset := int64(1 << 50)
		for range 30 {
			lost := rng.Int64N([]int64{20 * ms, 900 * ms, 10_000 * ms}[rng.IntN(3)])
			offset += lost
			var read []wallOffset
			for _, i := range rng.Perm(3)[:2] {
				read = append(read, wallOffset{low: offset + skews[i] - rng.Int64N(100*ms), high: offset + skews[i] + rng.Int64N(100*ms)})
			}
			agreed, _ := findAgreement(read, 2)
			first := s.WallClock() == nil
			before := s.JumpedUS()
			for _, c := range planSyncTime(s.WallClock(), clockReport{wallOffset: agreed, several: true}) {
				apply(&wire.Command{Kind: &wire.Command_SyncTime{SyncTime: c}})
			}
			jump := int64(s.JumpedUS() - before)
			if jump > lost || !first && lost > 5000*ms && jump == 0 {
				t.Fatalf("log time has jumped by %d µs after an outage of %d µs", jump, lost)
			}
		}
	}
}
