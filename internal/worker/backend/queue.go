package backend

import (
	"cmp"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/baton-cluster/baton/internal/wire"
)

// callQueue holds this node's unanswered calls to one session. One goroutine sends them, with one request in flight.
// The calls of a request share a commit, and acknowledge all earlier replies.
//
// Calls must reach the owner in the order of their seq. So a call gets its seq only when it is about to be sent, and
// until then the callers take turns (P9).
type callQueue struct {
	numbered []*call // by rising seq
	lanes    []*lane // the next turn is that of the first
	byCaller map[wire.CallerKey]*lane
	// size bounds the numbered calls. It shrinks when the owner returns only the first replies, as it does for slow
	// handlers, so that a new caller waits for few of them.
	size    int
	lastErr error // of the last attempt
}

// lane holds one caller's calls that have no seq yet, the oldest first.
type lane struct {
	key   wire.CallerKey
	calls []*call
}

func (q *callQueue) add(cl *call) {
	l := q.laneOf(cl)
	l.calls = append(l.calls, cl)
}

// laneOf returns the lane of a call's caller. A new lane has the last turn.
func (q *callQueue) laneOf(cl *call) *lane {
	key := cl.caller.Key()
	l := q.byCaller[key]
	if l == nil {
		if q.byCaller == nil {
			q.byCaller = map[wire.CallerKey]*lane{}
		}
		l = &lane{key: key}
		q.byCaller[key], q.lanes = l, append(q.lanes, l)
	}
	return l
}

// unnumber returns the last calls that no owner has to their lanes, so that they take turns with the calls that have
// arrived since. Their callers get their turns back, except those of the calls that were served.
func (q *callQueue) unnumber(served []*call) {
	for n := len(q.numbered); n > 0 && !q.numbered[n-1].sent; n-- {
		cl := q.numbered[n-1]
		cl.firstSeq, cl.seq = cmp.Or(cl.firstSeq, cl.seq), 0
		l := q.laneOf(cl)
		l.calls, q.numbered = slices.Insert(l.calls, 0, cl), slices.Delete(q.numbered, n-1, n)
		q.lanes = slices.Insert(q.lanesWithout(l), 0, l)
	}
	for _, cl := range served {
		if l := q.byCaller[cl.caller.Key()]; l != nil {
			q.lanes = append(q.lanesWithout(l), l)
		}
	}
}

func (q *callQueue) lanesWithout(l *lane) []*lane {
	return slices.DeleteFunc(q.lanes, func(other *lane) bool { return other == l })
}

// remove removes a call, if the queue has it. An empty lane stays until its turn.
func (q *callQueue) remove(cl *call) {
	calls := &q.numbered
	if l := q.byCaller[cl.caller.Key()]; cl.seq == 0 && l != nil {
		calls = &l.calls
	}
	if i := slices.Index(*calls, cl); i >= 0 {
		*calls = slices.Delete(*calls, i, i+1)
	}
}

// number gives seqs to the calls that fill the next request, one from each lane in turn.
func (q *callQueue) number(seq *atomic.Uint64) {
	bytes := 0
	for _, cl := range q.numbered {
		bytes += len(cl.payload)
	}
	for len(q.lanes) > 0 && len(q.numbered) < q.size && bytes < requestBytesMax {
		l := q.lanes[0]
		q.lanes = q.lanes[1:]
		if len(l.calls) > 0 {
			cl := l.calls[0]
			l.calls[0], l.calls = nil, l.calls[1:]
			cl.seq, bytes = seq.Add(1), bytes+len(cl.payload)
			q.numbered = append(q.numbered, cl)
		}
		if len(l.calls) > 0 {
			q.lanes = append(q.lanes, l)
		} else {
			delete(q.byCaller, l.key)
		}
	}
}

// callQueues holds the queues of the sessions that have a sender.
type callQueues struct {
	mu sync.Mutex // also guards the queues
	of map[string]*callQueue
}

// nextCallsOrRelease returns the calls for the next request. If there are none, it removes the queue, whose sender must
// then end.
func (qs *callQueues) nextCallsOrRelease(session string, q *callQueue, seq *atomic.Uint64) []*call {
	qs.mu.Lock()
	defer qs.mu.Unlock()
	q.number(seq)
	calls := q.numbered
	if len(calls) == 0 {
		delete(qs.of, session)
		return nil
	}
	n, size := 1, len(calls[0].payload)
	for ; n < len(calls) && calls[n].incarnation == calls[0].incarnation; n++ {
		if size += len(calls[n].payload); size > requestBytesMax {
			break
		}
	}
	return slices.Clone(calls[:n])
}

// finishCalls passes the replies to the first calls. err is the attempt's retryable error, or nil.
func (qs *callQueues) finishCalls(q *callQueue, calls []*call, replies []*wire.Reply, err error) {
	qs.mu.Lock()
	defer qs.mu.Unlock()
	q.lastErr = err
	switch {
	case err != nil:
		for _, cl := range calls[len(replies):] {
			cl.delayed = true
		}
	case len(replies) < len(calls):
		q.size = max(len(replies), 1)
		q.unnumber(calls[:len(replies)])
	case len(calls) >= q.size:
		q.size = min(2*q.size, requestCallsMax)
	}
	for i, reply := range replies {
		q.remove(calls[i])
		calls[i].reply = reply
		close(calls[i].done)
	}
}
