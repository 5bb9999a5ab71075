package worker

import (
	"cmp"
	"slices"

	"github.com/baton-cluster/baton/internal/wire"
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
	running    bool // the batch that is executing or in flight has calls of the list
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
		if !l.running {
			l.end(errNotOwner)
		}
	}
	s.dropEndedCallLists()
}

// takeNodeCallBatch returns a batch of queued calls, or nil. Their lists stay queued until
// they end. s.mu is held.
func (s *session) takeNodeCallBatch() *batch {
	if s.act == nil {
		s.refuseNodeCalls()
		return nil
	}
	for _, l := range s.calls {
		if l.life != s.act.life {
			l.end(errNotOwner)
		}
		l.replyFromCache(s.act.windows[l.window])
	}
	if s.dropEndedCallLists(); len(s.calls) == 0 {
		s.deactivateIfIdle()
		return nil
	}
	b := &batch{s: s, act: s.act}
	for _, l := range s.calls {
		// A node's second list may repeat calls of its first, so it waits for their replies.
		if slices.ContainsFunc(b.calls, func(other *callList) bool { return other.window == l.window }) {
			continue
		}
		for _, r := range l.pending() {
			if len(b.reqs) == batchRequestsMax {
				return b
			}
			r.caller.resetForRerun()
			l.running, l.touched = true, true
			b.reqs, b.calls = append(b.reqs, r), append(b.calls, l)
		}
	}
	return b
}

// dropEndedCallLists removes the answered lists from the queue. s.mu is held.
func (s *session) dropEndedCallLists() {
	s.calls = slices.DeleteFunc(s.calls, func(l *callList) bool { return l.ended })
}

// runNodeCalls runs the handlers in order, each on top of the changes of the earlier
// handlers, and builds their commands. Calls that it leaves out stay queued.
func (b *batch) runNodeCalls() {
	replyBytes := 0
	for i, r := range b.reqs {
		l := b.calls[i]
		if b.prepareExternalCall(r); r.refusal != nil {
			r.outcome = r.refusal
		}
		w := b.invokeHandler(r, l.client, b.act.opener)
		if w == nil && r.resent && wire.CodeOf(r.notRun) == wire.Code_NO_APP {
			// After NO_APP the node gives the call a new seq, so no other copy of this seq may take effect.
			r.refuse(wire.CodeOf(r.notRun), errorMessage(r.notRun))
			r.outcome = r.refusal
			w = b.invokeHandler(r, l.client, b.act.opener)
		}
		if w == nil {
			b.refuseCallsFrom(i)
			return
		}
		from := &wire.NodeOrigin{Caller: l.caller, Seq: r.seq, Ack: r.ack, Report: r.report, Refused: r.refusal != nil}
		r.external.completeOrigin(from, w.GetReply())
		w.Origin = &wire.Write_Node{Node: from}
		b.addWrite(w)
		if replyBytes += replySize(w.GetReply()); replyBytes > listReplyBytes || b.isFull() {
			return
		}
	}
}

// refuseCallsFrom ends the lists that have none of the batch's first i calls, after call i has got no
// outcome. Their nodes send them again.
func (b *batch) refuseCallsFrom(i int) {
	b.s.mu.Lock()
	defer b.s.mu.Unlock()
	for j, l := range b.calls[i:] {
		if !slices.Contains(b.calls[:i], l) {
			l.end(cmp.Or(b.reqs[i+j].notRun, error(errNotOwner)))
		}
	}
	b.s.dropEndedCallLists()
}

// handleNodeCallResults handles the log's results for calls of nodes. s.mu is held.
func (b *batch) handleNodeCallResults(res []*wire.Result, err error) {
	s := b.s
	defer s.dropEndedCallLists()
	for _, l := range b.calls {
		l.running = false
	}
	if err != nil {
		for _, l := range b.calls[:len(b.cmds)] {
			l.end(err)
		}
		if code := wire.CodeOf(err); code == wire.Code_SHUTTING_DOWN && s.act == b.act {
			s.deactivate(code, shutdownMessage)
		}
		return
	}
	for i, cmd := range b.cmds {
		b.applyResult(b.reqs[i], cmd, res[i])
		s.w.counters.countKeyOutcome(b.reqs[i], res[i])
		b.calls[i].handleResult(b.reqs[i], res[i])
	}
	if s.act == b.act && !s.stale {
		s.sendAllPushes()
	}
}

// handleResult handles the log's result for the call r.
func (l *callList) handleResult(r *request, res *wire.Result) {
	if l.ended || l.pending()[0] != r {
		return
	}
	switch code := res.GetCode(); {
	case code == wire.Code_OK:
		l.addReply(r.external.markReplayed(res.GetReply()))
	case code == wire.Code_SEQ_MISMATCH:
		// The handler saw the changes of a command that had no effect. The call stays
		// pending, and runs again.
	case endsOwnership(code), code == wire.Code_REPLY_CACHE_FULL:
		l.end(errNotOwner)
	case code == wire.Code_CLIENT_GONE, code == wire.Code_REPLY_GONE:
		l.end(wire.Errorf(wire.Code_CLIENT_GONE, "the calling node was considered dead: it is not known whether the call took effect"))
	case r.resent && r.refusal == nil && code != wire.Code_RETRY:
		r.refuse(code, refusalMessage(code)) // the call stays pending
	default:
		l.end(wire.Errorf(code, "%s", refusalMessage(code)))
	}
}

// refuse makes an error the outcome of a node's call, which the next batch commits in place of the call. Without that
// record, another copy of the call could take effect after its caller has got the error (P8).
func (r *request) refuse(code wire.Code, message string) {
	r.refusal = &wire.Reply{Seq: r.seq, Code: code, Message: message}
}
