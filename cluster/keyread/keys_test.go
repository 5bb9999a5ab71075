package keyread

import (
	"testing"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
)

// Without a leader clients ask again and again. What they asked for before is dropped.
func TestKeyQueriesDoNotPileUp(t *testing.T) {
	r := &keyReader{}
	var dropped []int
	for i := range 4 {
		done := func(_ *wire.KeyAnswer, err error) {
			if wire.CodeOf(err) == wire.Code_UNAVAILABLE {
				dropped = append(dropped, i)
			}
		}
		r.pending = append(r.pending, keyQuery{since: time.Duration(i) * time.Second, done: done})
	}
	r.failQueriesBefore(2 * time.Second)
	if len(dropped) != 2 || dropped[1] != 1 || len(r.pending) != 2 {
		t.Errorf("queries %v were dropped, %d are left", dropped, len(r.pending))
	}
}
