package migrate

import (
	"testing"

	"github.com/baton-cluster/baton/internal/wire"
)

func TestDigestCoversBatches(t *testing.T) {
	seen := map[uint64]string{}
	for name, change := range map[string]func(*wire.BatchedState){
		"unchanged": func(*wire.BatchedState) {},
		"session":   func(s *wire.BatchedState) { s.Pivot.Session = "x" },
		"epoch":     func(s *wire.BatchedState) { s.Pivot.Epoch++ },
		"change":    func(s *wire.BatchedState) { s.Pivot.Change++ },
		"warm":      func(s *wire.BatchedState) { s.Pivot.Warm[0] = []byte("x") },
		"live":      func(s *wire.BatchedState) { s.Live = []byte("x") },
		"has live":  func(s *wire.BatchedState) { s.HasLive = true },
	} {
		s := &wire.BatchedState{Pivot: &wire.BatchedPivot{Session: "s", Warm: [][]byte{[]byte("c")}}}
		change(s)
		digest := Digest(&wire.ConnectionState{Batch: []*wire.BatchedState{s}})
		if other, found := seen[digest]; found {
			t.Errorf("%s has the digest of %s", name, other)
		}
		seen[digest] = name
	}
}
