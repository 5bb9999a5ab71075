package worker

import (
	"sync"

	"github.com/baton-cluster/baton/internal/wire"
)

// idleLabelsMax bounds the entries of idleLabels, which then take about 3 MB.
const idleLabelsMax = 50_000

// idleLabels remembers the labels under which apps cache the states of sessions that have become inactive. The next
// activation of the same state takes its label, so that the state is not sent again. It is safe for concurrent use.
type idleLabels struct {
	mu      sync.Mutex
	byState map[stateID]uint64
}

// stateID identifies one state of one session, because no two sessions share an epoch (S1).
type stateID struct{ epoch, change uint64 }

// keep remembers the label of an activation that ends. If there is no space, it forgets an arbitrary other label.
func (l *idleLabels) keep(a *activation) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.byState == nil {
		l.byState = map[stateID]uint64{}
	}
	if len(l.byState) >= idleLabelsMax {
		for other := range l.byState {
			delete(l.byState, other)
			break
		}
	}
	l.byState[stateID{a.epoch, a.change}] = a.label
}

// take returns and forgets the label of the state in a result's row, or returns 0. A command that returns a row changes
// only the header, so the label from before the command still applies.
func (l *idleLabels) take(res *wire.Result) uint64 {
	if res.GetRow().GetChange() != res.GetAfter() { // completeRow has found a later state
		return 0
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	id := stateID{res.GetRow().GetEpoch(), res.GetBefore()}
	label := l.byState[id]
	delete(l.byState, id)
	return label
}
