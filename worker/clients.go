package worker

import "iter"

// addClient creates a queue for an attachment, and removes its client's former queue.
// s.mu is held.
func (s *session) addClient(att *attachment) {
	s.removeClient(att.name)
	att.isDisconnected = false
	q := &queue{att: att, waiting: make(map[uint64]*request), bySeq: make(map[uint64]*request)}
	s.queues[att.name] = q
	s.memory.invalidate()
	s.w.access.addClient(s, att)
	if att.grant.GetLogin() != nil {
		s.review.clients++
		s.scheduleReview()
	}
	if att.listens {
		q.place = s.order.PushBack(q)
	} else {
		q.place = s.order.PushFront(q)
	}
}

// removeClient drops the queue of a client, if it has one. s.mu is held.
func (s *session) removeClient(client string) {
	if q := s.queues[client]; q != nil {
		delete(s.queues, client)
		s.order.Remove(q.place)
		s.memory.charge(q.att, 0)
		s.memory.user = q.att.grant.Key()
		s.memory.invalidate()
		s.w.access.removeClient(q.att)
		if q.att.grant.GetLogin() != nil {
			s.review.clients--
		}
		s.leaveRoom(q.att, ReconnectGrace)
		s.endSubscriptions(q.att)
		if q.att.listens && len(s.queues) == 0 { // the last listener leaves a whole TTL behind
			s.w.renewals.noteUseOf(s.id)
		}
	}
}

// queueOf returns the queue of an attachment, or nil if its client has left or has a newer stream. s.mu is held.
func (s *session) queueOf(att *attachment) *queue {
	if q := s.queues[att.name]; q != nil && q.att == att {
		return q
	}
	return nil
}

// clients iterates over the queues of all connected clients: first those that may write, then the listeners in order of
// arrival. The loop's body may remove the current queue. s.mu is held.
//
// Clients that connected at the same time lie close together in memory, here
// and in the kernel. A push to thousands takes a quarter less time in this
// order than in map order.
func (s *session) clients() iter.Seq[*queue] {
	return func(yield func(*queue) bool) {
		for e := s.order.Front(); e != nil; {
			q := e.Value.(*queue)
			e = e.Next()
			if !yield(q) {
				return
			}
		}
	}
}

// members iterates over the names and queues of the connected clients that are attached in the log, that is, all but
// the read-only listeners. s.mu is held.
func (s *session) members() iter.Seq2[string, *queue] {
	return func(yield func(string, *queue) bool) {
		for q := range s.clients() {
			if q.att.listens || !yield(q.att.name, q) {
				return
			}
		}
	}
}

// connectedMembers iterates over the attached clients that have a working stream. It skips listeners, and clients whose
// stream ended while the log did not answer. A move does not wait for the latter; it delays the session's TTL for them
// instead. s.mu is held.
func (s *session) connectedMembers() iter.Seq2[string, *queue] {
	return func(yield func(string, *queue) bool) {
		for client, q := range s.members() {
			if !q.att.awaited && !yield(client, q) {
				return
			}
		}
	}
}
