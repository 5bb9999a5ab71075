package worker

import (
	"slices"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/worker/handler"
)

const (
	// callsMax bounds the requests from nodes (each a callList) that wait for one session. A node has one such request
	// in flight, and adds another with each retry.
	callsMax = 1024
	// listReplyBytes is the total size of replies after which a node's list of calls is answered, even if some calls
	// have not run. The node's next request acknowledges those replies, which frees space in its deduplication window.
	listReplyBytes = wire.SharedReplyBytesMax / 4
)

// callList holds the calls that a node has sent to a session in one request. Each call takes effect once, like a
// client's call, because the session has a deduplication window for each calling node.
//
// The calls commit in order, and the list ends at the first call that the log refuses. So the replies to later calls
// never take the space in the window that an earlier call needs.
type callList struct {
	life   wire.Life // tells the session that the calls are for from others with the same id
	caller *wire.Owner
	client string // Fence.Client for the handlers, a part of their idempotency keys
	window string // the key of the calling node's deduplication window
	reqs   []*request

	resp       wire.CallResp // collects the replies, in the order of the calls
	replyBytes int
	touched    bool // at least one call has been put into a batch, so it may have run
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

// end completes the response to the node and wakes the goroutine that waits for it. Only the first call of end counts.
// A non-nil error tells the node why the first unanswered call has no outcome.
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

// replyFromCache answers the leading calls of the list whose replies are already in the calling node's deduplication
// window. The window may be nil.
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

// answerListsEarly keeps slow handlers from delaying replies that are ready. It answers each node's list of calls that
// has at least one reply, and drops the list's calls that have not begun. The node sends those again, behind the lists
// of other nodes. The argument is the request whose handler is running, or nil. s.mu is held.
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

// These are the retry policies for calls from nodes. If the handler cannot be run, the node gets the error and retries,
// perhaps at another owner. resentPolicy is for a call that the node has sent before. A refusal of such a call is
// committed as its reply, because another copy could otherwise take effect after the caller has got the error (P8).
var (
	nodePolicy   = policy{hasCaller: true, reportsNotRun: true}
	resentPolicy = policy{hasCaller: true, reportsNotRun: true, recordsRefusal: true}
)

// nodeSource is the workSource for calls from nodes. It offers the queued lists of calls in order of arrival.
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
			if r.external != nil && r.external.awaitsJoin {
				break
			}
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
	if b.state.Timer(expiryRetry) != nil && !r.isUpkeep() { // the log would refuse the Write
		return nil, errExpiring
	}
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
	from.Renew, from.Upkeep = r.isUse(), r.isUpkeep() || r.onlyEndsAttempt(w)
	r.external.completeOrigin(from, w.GetReply())
	w.Origin = &wire.Write_Node{Node: from}
	b.listBytes += replySize(w.GetReply())
	return w, nil
}

// isUse reports whether a node's call restarts the session's TTL. The call of a caller without access does not, and
// neither does the work of nodes and operators.
func (r *request) isUse() bool {
	if r.external != nil {
		return r.external.admitted
	}
	return r.method != wire.AckMethod && r.method != wire.CreateMethod && r.method != wire.ResolveMethod
}

// isUpkeep reports whether a node's call acknowledges replies, or retries or discards failed work.
func (r *request) isUpkeep() bool {
	return r.origin == handler.FromNode && r.external == nil && (r.method == wire.AckMethod || r.method == wire.ResolveMethod)
}

func (l *callList) finish(b *batch, r *request, res *wire.Result, err error) {
	b.s.w.counters.countKeyOutcome(r, res, err)
	if b.hasJoinHook && r.origin == handler.FromClient && r.external.admitted {
		b.act.holdCaller(handler.MemberOfTab(r.tab), b.s.w.cfg.Clock.Now())
	}
	if l.ended || l.pending()[0] != r {
		return
	}
	switch code := wire.CodeOf(err); {
	case err == nil:
		if r.external != nil && r.external.recordsError && !res.GetDuplicate() {
			l.resp.RecordedErrors = append(l.resp.RecordedErrors, r.seq)
		}
		l.addReply(r.concealReply(res.GetReply()))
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
