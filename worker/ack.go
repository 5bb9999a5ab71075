package worker

import (
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/worker/handler"
)

// A client acknowledges replies and pushes with its next request, or with a
// PushAck frame. The last replies of an idle client therefore stay in its share
// of the reply cache.

// hasSpaceForReply reports whether a client's deduplication window has space for the reply to one more request. The slice
// holds the client's requests that are already in the batch, whose replies will need space too. Replies that the new
// request acknowledges do not count. s.mu is held.
func (s *session) hasSpaceForReply(q *queue, batched []*request, r *request) bool {
	replies := s.act.windows[q.att.name].replies
	if s.isHosted() && !r.cancel && bytesFrom(replies, r.ack) > hostedReplyBytesMax {
		return false
	}
	kept := len(batched) + len(replies)
	if kept < wire.RepliesMax || r.cancel {
		return true
	}
	for seq := range replies {
		if seq < r.ack {
			kept--
		}
	}
	for _, before := range batched {
		if before.seq < r.ack {
			kept--
		}
	}
	return kept < wire.RepliesMax
}

// hostedReplyBytesMax bounds a client's unacknowledged replies, in bytes, while an app keeps state of the session in
// its own memory. An app cannot undo a handler's changes to that memory, so it would lose the memory if the log refused
// the Write because the reply does not fit. Above this bound, the client must acknowledge before its handler runs.
const hostedReplyBytesMax = wire.SharedReplyBytesMax / 8

// bytesFrom returns the total size of the replies from the given seq on.
func bytesFrom(replies map[uint64]*wire.Reply, first uint64) (bytes int) {
	for seq, reply := range replies {
		if seq >= first {
			bytes += replySize(reply)
		}
	}
	return bytes
}

// refuseCacheFull refuses a request, before it runs, because its reply could
// not be cached, and requests an acknowledgement from the client. s.mu is held.
func (s *session) refuseCacheFull(q *queue, r *request) {
	s.sendResponse(q, r, &wire.Response{Code: wire.Code_REPLY_CACHE_FULL, Message: handler.RefusalMessage(wire.Code_REPLY_CACHE_FULL)})
	s.requestAck(q)
	s.startReadyQueries(q)
}

// requestAck requests an acknowledgement of replies and pushes from a client.
// s.mu is held.
func (s *session) requestAck(q *queue) {
	if !q.ackWanted {
		q.ackWanted = true
		_ = q.att.link.Send(&wire.ServerFrame{Kind: &wire.ServerFrame_AckWanted{AckWanted: &wire.AckWanted{}}})
	}
}

// idleReplyBytesMax is the size of unacknowledged replies above which the worker asks a client to acknowledge them. It
// applies where a session can have many clients. The store keeps only a bounded sum of replies for detached clients. If
// all clients are detached at once, this bound lets each keep its deduplication window.
const idleReplyBytesMax = wire.DetachedReplyBytesMax / wire.ClientWindowsMax

// requestAckOfLargeReplies asks a client for an acknowledgement if its unacknowledged replies exceed idleReplyBytesMax.
// It does so only where a session can have many clients: in a shared session, or for a guest such as a web page. s.mu
// is held.
func (s *session) requestAckOfLargeReplies(q *queue) {
	win := s.act.windows[q.att.name]
	if !s.act.isShared() && !q.att.guest || win == nil {
		return
	}
	bytes := 0
	for _, reply := range win.replies {
		bytes += len(reply.GetPayload()) + len(reply.GetMessage())
	}
	if bytes > idleReplyBytesMax {
		s.requestAck(q)
	}
}

// handleAck records which pushes and replies the client has received, and
// proposes an Ack unless a queued write will carry the acknowledgement. s.mu is
// held.
func (s *session) handleAck(q *queue, f *wire.PushAck) {
	s.handlePushAck(q, f.GetSeq())
	q.acked = max(q.acked, f.GetAck())
	if q.att.listens {
		return
	}
	if len(s.act.numbers) > ownAcksMax && !q.ackWanted {
		s.proposeJointAck()
		return
	}
	if q.acking {
		return
	}
	if !s.hasAckToCommit(q) || q.hasQueuedWrite() {
		q.ackWanted = false // the client has responded; if that frees nothing, the next refusal requests again
		return
	}
	q.acking = true
	epoch := s.act.epoch
	s.enqueueOp(ackOp(func(s *session) []*wire.Command {
		q.acking = false
		if s.act == nil || s.act.epoch != epoch || s.act.numbers[q.att.name] == 0 || !s.hasAckToCommit(q) {
			return nil
		}
		q.ackWanted = false
		return []*wire.Command{s.newAck(q, q.acked)}
	}))
}

// newAck returns an Ack command for a client. The command acknowledges all pushes that the client has reported as
// received, and its replies below the given seq.
func (s *session) newAck(q *queue, ack uint64) *wire.Command {
	return &wire.Command{Kind: &wire.Command_Ack{Ack: &wire.Ack{
		Session: s.id, Epoch: s.act.epoch, Owner: s.act.owner, Client: q.att.client, PushAck: q.received, Ack: ack,
	}}}
}

// ackOp returns an operation for the actor that proposes the Ack commands which the callback builds, and applies their
// results to the activation.
func ackOp(build func(*session) []*wire.Command) op {
	var cmds []*wire.Command
	return op{
		park: true,
		build: func(s *session) []*wire.Command {
			cmds = build(s)
			return cmds
		},
		done: func(s *session, results []*wire.Result, _ error) {
			for i, res := range results {
				s.applyResult(cmds[i], res)
			}
		},
	}
}

// handlePushAck records that the client has received the pushes up to seq, and
// sends the pushes that flow control held back. s.mu is held.
func (s *session) handlePushAck(q *queue, seq uint64) {
	q.received = max(q.received, seq)
	q.att.pushes.Acknowledge(&s.act.outbox, seq)
	if !s.stale && s.freeze == nil {
		s.sendPushes(q.att)
	}
}

// hasAckToCommit reports whether a client's latest acknowledgement is worth a command in the log. It is if it may free
// stored pushes, or if it frees replies and the worker has asked for it. s.mu is held.
func (s *session) hasAckToCommit(q *queue) bool {
	win := s.act.windows[q.att.name]
	if win == nil {
		return false
	}
	freesPushes := q.received > win.pushAck && !s.act.outbox.IsEmpty()
	freesReplies := q.ackWanted && q.acked > win.ack
	return freesPushes || freesReplies
}

const (
	// ownAcksMax is the largest number of attached clients for which each client's acknowledgement gets a proposal of
	// its own. In larger sessions the acknowledgements are committed together, or each push would cause many commits.
	ownAcksMax = 4
	// jointAckPushesMin is how many stored pushes all clients of a session with many clients must have received before
	// the worker commits their acknowledgements together.
	jointAckPushesMin = wire.OutboxMax / 4
)

// proposeJointAck queues one operation that commits the acknowledgements of all attached clients, if that frees at
// least jointAckPushesMin stored pushes. A client that never acknowledges does no harm, because the store drops the
// oldest pushes when the outbox is full. s.mu is held.
func (s *session) proposeJointAck() {
	if s.jointAckQueued || s.lastPushReceivedByAll() < s.act.outbox.First()+jointAckPushesMin-1 {
		return
	}
	s.jointAckQueued = true
	s.enqueueOp(ackOp(func(s *session) (cmds []*wire.Command) {
		s.jointAckQueued = false
		if s.act == nil {
			return nil
		}
		upTo := s.lastPushReceivedByAll()
		for name, q := range s.members() {
			if win := s.act.windows[name]; win != nil && !q.att.guest && s.act.numbers[name] != 0 && win.pushAck < upTo {
				cmds = append(cmds, s.newAck(q, 0))
			}
		}
		return cmds
	}))
}

// lastPushReceivedByAll returns the highest push that all attached clients have
// acknowledged.
func (s *session) lastPushReceivedByAll() uint64 {
	low := s.act.outbox.Last()
	for name := range s.act.numbers {
		if q := s.queues[name]; q != nil && !q.att.guest {
			low = min(low, q.received)
		}
	}
	return low
}
