package worker

import (
	"slices"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/internal/worker/handler"
)

const (
	// callsMax bounds the queued call lists of one session. A node has one list in flight,
	// and adds another with each retry.
	callsMax = 1024
	// listReplyBytes is the size of replies after which a list is answered, even if calls
	// remain. The node's next list acknowledges these replies, and so frees its reply cache.
	listReplyBytes = wire.SharedReplyBytesMax / 4
)

// callList holds the calls of one request from a node. Each call takes effect once, like a
// client's request: the node has a dedup window in the session's row.
//
// The calls commit in order, and the list ends at the first call that the log refuses. So the
// replies to later calls never occupy the space in the reply cache that an earlier call needs.
type callList struct {
	life   wire.Life // that the calls are meant for
	caller *wire.Owner
	client string // of the handlers' Fence
	window string // name of the caller's dedup window
	reqs   []*request

	resp       wire.CallResp // has the replies to the first calls
	replyBytes int
	touched    bool // a batch has had calls of the list
	ended      bool
	done       chan struct{} // closed when ended is set
}

var errNotOwner = wire.Errorf(wire.Code_RETRY, "the session was not served here: retry at its owner")

// pending returns the calls that have no reply yet.
func (l *callList) pending() []*request {
	if l.ended {
		return nil
	}
	return l.reqs[len(l.resp.Replies):]
}

// addReply records the outcome of the first pending call.
func (l *callList) addReply(reply *wire.Reply) {
	l.resp.Replies = append(l.resp.Replies, reply)
	if l.replyBytes += replySize(reply); len(l.pending()) == 0 || l.replyBytes > listReplyBytes {
		l.end(nil)
	}
}

func replySize(r *wire.Reply) int { return len(r.GetPayload()) + len(r.GetMessage()) }

func refusalOf(err error) *wire.Reply {
	return &wire.Reply{Code: wire.CodeOf(err), Message: errorMessage(err)}
}

// end answers the list, unless it has ended before. refusal, if not nil, is the reason why
// the first pending call has no outcome.
func (l *callList) end(refusal error) {
	if l.ended {
		return
	}
	if refusal != nil {
		l.resp.Refusal, l.resp.Untouched = refusalOf(refusal), !l.touched
	}
	l.ended = true
	close(l.done)
}

// replyFromCache answers the first pending calls from the caller's dedup window.
func (l *callList) replyFromCache(win *window) {
	for win != nil && !l.ended {
		switch seq := l.pending()[0].seq; {
		case win.replies[seq] != nil:
			l.addReply(win.replies[seq])
		case seq < win.ack: // a delayed request, for which the node no longer waits
			l.end(errNotOwner)
		default:
			return
		}
	}
}

// refuseNodeCalls fails the queued calls, so that their callers retry at the
// session's next owner. Running calls still get their outcome. s.mu is held.
func (s *session) refuseNodeCalls() {
	for _, l := range s.calls {
		if pending := l.pending(); len(pending) > 0 && !pending[0].running {
			l.end(errNotOwner)
		}
	}
	s.dropEndedCallLists()
}

// answerListsEarly answers the lists that have a reply, and drops their calls that have not begun. Each node then sends
// its next list, which queues behind those of the other nodes. running is the request whose handler runs, or nil. s.mu is held.
func (s *session) answerListsEarly(running *request) {
	for _, l := range s.calls {
		if pending := l.pending(); len(pending) > 0 && len(l.resp.Replies) > 0 {
			for _, r := range slices.Backward(pending) {
				if r == running || r.proposed {
					break
				}
				l.resp.Dropped++
			}
			l.end(nil)
		}
	}
	s.dropEndedCallLists()
}

// dropEndedCallLists removes the answered lists from the queue. s.mu is held.
func (s *session) dropEndedCallLists() {
	s.calls = slices.DeleteFunc(s.calls, func(l *callList) bool { return l.ended })
}

// A node retries a call whose handler is out of reach, perhaps at another owner. The refusal of a call that it has sent
// before must be recorded: another copy could otherwise take effect after its caller has got the error (P8).
var (
	nodePolicy   = policy{hasCaller: true, reportsNotRun: true}
	resentPolicy = policy{hasCaller: true, reportsNotRun: true, recordsRefusal: true}
)

// nodeSource offers the calls of nodes. Each list is a lane.
type nodeSource struct{}

func (nodeSource) hasWork(s *session) bool { return len(s.calls) > 0 }

func (nodeSource) offer(b *batch) {
	for _, l := range b.s.calls {
		if l.life != b.act.life {
			l.end(errNotOwner)
		}
		l.replyFromCache(b.act.windows[l.window])
	}
	b.s.dropEndedCallLists()
	for i, l := range b.s.calls {
		// A node's second list may repeat calls of its first, so it waits for their replies.
		if slices.ContainsFunc(b.s.calls[:i], func(other *callList) bool { return other.window == l.window }) {
			continue
		}
		for _, r := range l.pending() {
			r.work, r.lane, r.policy = l, l, &nodePolicy
			if r.resent {
				r.policy = &resentPolicy
			}
			if !b.add(r) {
				return
			}
			l.touched = true
		}
	}
}

func (l *callList) run(b *batch, r *request) (*wire.Write, error) {
	b.prepareExternalCall(r)
	w, err := b.invokeHandler(r, l.client, b.act.opener)
	if notRun, ok := err.(handler.NotRunError); ok && r.resent && wire.CodeOf(notRun.Err) == wire.Code_NO_APP {
		// After NO_APP the node gives the call a new seq, so no other copy of this seq may take effect.
		w, err = r.failWith(notRun.Err), nil
		r.refusal = w.Reply
	}
	if err != nil {
		return nil, err
	}
	from := &wire.NodeOrigin{Caller: l.caller, Seq: r.seq, Ack: r.ack, Report: r.report, Refused: r.refusal != nil}
	r.external.completeOrigin(from, w.GetReply())
	w.Origin = &wire.Write_Node{Node: from}
	b.listBytes += replySize(w.GetReply())
	return w, nil
}

func (l *callList) finish(b *batch, r *request, res *wire.Result, err error) {
	b.s.w.counters.countKeyOutcome(r, res, err)
	if l.ended || l.pending()[0] != r {
		return
	}
	switch code := wire.CodeOf(err); {
	case err == nil:
		l.addReply(r.external.markReplayed(res.GetReply()))
	case err == errNotServed, code == wire.Code_REPLY_CACHE_FULL:
		l.end(errNotOwner)
	case code == wire.Code_CLIENT_GONE, code == wire.Code_REPLY_GONE:
		l.end(wire.Errorf(wire.Code_CLIENT_GONE, "the calling node was considered dead: it is not known whether the call took effect"))
	default:
		l.end(err)
	}
	if l.ended {
		b.s.dropEndedCallLists()
	}
}
