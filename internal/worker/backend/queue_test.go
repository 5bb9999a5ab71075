package backend

import (
	"strings"
	"sync/atomic"
	"testing"

	"github.com/baton-cluster/baton/internal/wire"
)

// P9: a caller waits for one call of each other caller, and for the calls that have been sent.
func TestCallersTakeTurns(t *testing.T) {
	q, seq := &callQueue{size: requestCallsFirst}, &atomic.Uint64{}
	qs := callQueues{of: map[string]*callQueue{"s": q}}
	add := func(user string, calls int) (last *call) {
		for range calls {
			last = &call{caller: &wire.ExternalCaller{Credential: user}, done: make(chan struct{})}
			q.add(last)
		}
		return last
	}
	var order []string
	serveOne := func() bool { // as an owner does whose handlers are slow
		calls := qs.nextCallsOrRelease("s", q, seq)
		if len(calls) > 0 {
			order = append(order, calls[0].caller.GetCredential())
			qs.finishCalls(q, calls, []*wire.Reply{{}}, nil)
		}
		return len(calls) > 0
	}
	add("e", 10)
	serveOne()
	add("a", 2)
	q.remove(add("b", 2))
	for serveOne() {
	}
	if got, want := strings.Join(order, ""), "eeeeeabeaeeee"; got != want {
		t.Errorf("the callers were served in the order %s, want %s", got, want)
	}
}
