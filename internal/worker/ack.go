package worker

import "github.com/baton-cluster/baton/internal/wire"

// A client acknowledges replies and pushes with its next request, or with a frame for
// that alone. The last replies of an idle client therefore stay in its share of the reply cache.

// roomFor reports whether the client's share of the reply cache has room for the reply to r,
// beside the replies to the group that r joins and without those that r acknowledges. s.mu is held.
func (s *session) roomFor(q *queue, g *group, r *request) bool {
	replies := s.act.windows[q.att.name].replies
	kept := len(g.reqs) + len(replies)
	if kept < wire.RepliesMax || r.cancel {
		return true
	}
	for seq := range replies {
		if seq < r.ack {
			kept--
		}
	}
	for _, before := range g.reqs {
		if before.seq < r.ack {
			kept--
		}
	}
	return kept < wire.RepliesMax
}

// noRoom refuses a request whose reply could not be kept, before anything of it
// has run, and asks the client for an acknowledgement. s.mu is held.
func (s *session) noRoom(q *queue, r *request) {
	delete(q.bySeq, r.seq)
	s.reply(q, r, &wire.Response{Code: wire.Code_REPLY_CACHE_FULL, Message: refusal(wire.Code_REPLY_CACHE_FULL)})
	s.requestAck(q)
	s.runReads(q)
}

// requestAck asks a client which replies and pushes it has received. s.mu is held.
func (s *session) requestAck(q *queue) {
	if !q.ackWanted {
		q.ackWanted = true
		_ = q.att.link.Send(&wire.ServerFrame{Kind: &wire.ServerFrame_AckWanted{AckWanted: &wire.AckWanted{}}})
	}
}

// idleReplyBytesMax is how many bytes of replies a member of a shared session may leave
// unacknowledged. A failover detaches all members at once, and none of them may then lose its window.
const idleReplyBytesMax = wire.DetachedReplyBytesMax / wire.ClientWindowsMax

// requestAckOfLargeReplies is requestAck for a member above idleReplyBytesMax. s.mu is held.
func (s *session) requestAckOfLargeReplies(q *queue) {
	win := s.act.windows[q.att.name]
	if !s.act.shared() || win == nil {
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

// acknowledged notes how far the client has received pushes and replies, and
// proposes it when no write waits that will carry it. s.mu is held.
func (s *session) acknowledged(q *queue, f *wire.PushAck) {
	s.hasReceived(q, f.GetSeq())
	q.acked = max(q.acked, f.GetAck())
	if q.att.listens {
		return
	}
	if len(s.act.numbers) > roomFrom && !q.ackWanted {
		s.acknowledgedByAll()
		return
	}
	if q.acking {
		return
	}
	if !s.owesAck(q) || len(q.waiting) > 0 {
		q.ackWanted = false // it has said; if that leads to nothing, the next refusal asks again
		return
	}
	q.acking = true
	epoch := s.act.epoch
	var ack wire.Ack
	s.enqueue(op{
		park: true,
		build: func(s *session) []*wire.Command {
			q.acking = false
			if s.act == nil || s.act.epoch != epoch || s.act.numbers[q.att.name] == 0 || !s.owesAck(q) {
				return nil
			}
			q.ackWanted = false
			ack = wire.Ack{Session: s.id, Epoch: epoch, Owner: s.act.owner, Client: q.att.client, PushAck: q.received, Ack: q.acked}
			return []*wire.Command{{Kind: &wire.Command_Ack{Ack: &ack}}}
		},
		done: func(s *session, res []*wire.Result, err error) {
			if err != nil || s.act == nil {
				return
			}
			if res[0].GetCode() != wire.Code_OK || res[0].GetBefore() != s.act.change {
				s.stale = true
				return
			}
			s.act.received(ack.GetClient(), ack.GetPushAck())
			if win := s.act.windows[q.att.name]; win != nil {
				s.act.acknowledge(win, ack.GetAck())
			}
			s.act.change, s.act.last = res[0].GetAfter(), res[0].GetPosition()
		},
	})
}

// hasReceived notes how far the client has received the pushes, and sends it those that
// waited for that. s.mu is held.
func (s *session) hasReceived(q *queue, seq uint64) {
	q.received = max(q.received, seq)
	if q.att.heard = max(q.att.heard, seq); q.att.sent+1 < s.act.next && !s.stale && s.freeze == nil {
		s.sendPushes(q.att)
	}
}

// owesAck reports whether the log should hear of what the client has received:
// there are pushes that wait for it, or it was asked to acknowledge its replies.
func (s *session) owesAck(q *queue) bool {
	win := s.act.windows[q.att.name]
	if win == nil {
		return false
	}
	return q.received > win.pushAck && len(s.act.outbox) > 0 || q.ackWanted && q.acked > win.ack
}

const (
	// roomFrom is how many clients may each have their acknowledgements committed. With more,
	// there would be more acknowledgements than messages.
	roomFrom = 4
	// roomAcksFrom is how many pushes a room of more clients keeps before it is worth a
	// command that all have received them.
	roomAcksFrom = wire.OutboxMax / 4
)

// acknowledgedByAll proposes what the members of a room have received, once that
// frees a good part of the outbox. A member that receives nothing does not matter: the
// oldest pushes give way when the outbox is full. s.mu is held.
func (s *session) acknowledgedByAll() {
	if s.roomAcking || len(s.act.outbox) < roomAcksFrom || s.receivedByAll() < s.act.outbox[roomAcksFrom-1].GetSeq() {
		return
	}
	s.roomAcking = true
	var cmds []*wire.Command
	s.enqueue(op{
		park: true,
		build: func(s *session) []*wire.Command {
			s.roomAcking = false
			if s.act == nil {
				return nil
			}
			upTo := s.receivedByAll()
			for name, q := range s.members() {
				if win := s.act.windows[name]; win != nil && s.act.numbers[name] != 0 && win.pushAck < upTo {
					cmds = append(cmds, &wire.Command{Kind: &wire.Command_Ack{Ack: &wire.Ack{
						Session: s.id, Epoch: s.act.epoch, Owner: s.act.owner, Client: q.att.client, PushAck: q.received,
					}}})
				}
			}
			return cmds
		},
		done: func(s *session, res []*wire.Result, err error) {
			if err != nil || s.act == nil {
				return
			}
			for i, r := range res {
				if r.GetCode() != wire.Code_OK || r.GetBefore() != s.act.change {
					s.stale = true
					return
				}
				s.act.received(cmds[i].GetAck().GetClient(), cmds[i].GetAck().GetPushAck())
				s.act.change, s.act.last = r.GetAfter(), r.GetPosition()
			}
		},
	})
}

// receivedByAll returns up to where all attached clients say that they have received the
// pushes.
func (s *session) receivedByAll() uint64 {
	low := s.act.next - 1
	for name := range s.act.numbers {
		if q := s.queues[name]; q != nil {
			low = min(low, q.received)
		}
	}
	return low
}
