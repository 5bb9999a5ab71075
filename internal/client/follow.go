package client

import (
	"bytes"
	"context"
	"iter"
	"slices"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
)

// followedQuery is the client's side of one followed query, without any IO.
type followedQuery struct {
	id      uint64
	method  string
	payload []byte
	route   *route              // on which the query was last followed, or nil
	latest  *wire.FollowedReply // the last that has arrived, or nil
	arrived chan struct{}       // has capacity 1, and signals that latest has changed
}

func (q *followedQuery) receive(reply *wire.FollowedReply) {
	q.latest = reply
	select {
	case q.arrived <- struct{}{}:
	default:
	}
}

// refuse ends the query with an error of the client's own.
func (q *followedQuery) refuse(why *wire.Error) {
	q.receive(&wire.FollowedReply{Code: why.Code, Message: why.Message, Last: true})
}

// follow begins to follow a query.
func (m *sessionMachine) follow(q *followedQuery) {
	if why := m.checkRequest(q.method, q.payload); why != nil {
		q.refuse(why)
		return
	}
	m.lastFollowedID++
	q.id = m.lastFollowedID
	m.followed = append(m.followed, q)
	m.resumeFollowed()
}

// resumeFollowed sends the serving route the queries that are not followed on it yet. A frozen owner accepts them too,
// and runs them if its move is aborted.
func (m *sessionMachine) resumeFollowed() {
	if m.serving == nil {
		return
	}
	for _, q := range m.followed {
		if q.route != m.serving {
			q.route = m.serving
			follow := &wire.Follow{Id: q.id, Method: q.method, Payload: q.payload, Hash: q.latest.GetHash()}
			m.out.send(q.route, &wire.ClientFrame{Kind: &wire.ClientFrame_Follow{Follow: follow}})
		}
	}
}

// handleFollowedReply keeps a reply in place of any earlier one, and acknowledges it.
func (m *sessionMachine) handleFollowedReply(r *route, reply *wire.FollowedReply) {
	i := slices.IndexFunc(m.followed, func(q *followedQuery) bool { return q.id == reply.GetId() })
	if r != m.serving || i < 0 {
		return
	}
	m.followed[i].receive(reply)
	if reply.GetLast() {
		m.followed = slices.Delete(m.followed, i, i+1)
	} else {
		m.sendFollowAck(&wire.FollowAck{Id: reply.GetId()})
	}
}

// unfollow ends a followed query, unless it has ended.
func (m *sessionMachine) unfollow(q *followedQuery) {
	if i := slices.Index(m.followed, q); i >= 0 {
		m.followed = slices.Delete(m.followed, i, i+1)
		m.sendFollowAck(&wire.FollowAck{Id: q.id, Leave: true})
	}
}

func (m *sessionMachine) sendFollowAck(ack *wire.FollowAck) {
	if m.serving != nil {
		m.out.send(m.serving, &wire.ClientFrame{Kind: &wire.ClientFrame_FollowAck{FollowAck: ack}})
	}
}

// Follow yields the reply of a query, and then each reply that differs from the one before; see baton.Session.Follow.
func (s *Session) Follow(ctx context.Context, method string, payload []byte) iter.Seq2[[]byte, error] {
	payload = bytes.Clone(payload)
	return func(yield func([]byte, error) bool) {
		q := &followedQuery{method: method, payload: payload, arrived: make(chan struct{}, 1)}
		s.do(func(time.Duration) { s.machine.follow(q) })
		defer s.do(func(time.Duration) { s.machine.unfollow(q) })
		var yielded []byte // the hash of the last element
		for {
			reply, err := s.awaitFollowed(ctx, q)
			switch {
			case err != nil:
				yield(nil, err)
				return
			case bytes.Equal(reply.GetHash(), yielded) && !reply.GetLast(): // the loop has missed the replies in between
				continue
			case reply.GetCode() != wire.Code_OK:
				err = &wire.Error{Code: reply.GetCode(), Message: reply.GetMessage()}
			}
			if !yield(reply.GetPayload(), err) || reply.GetLast() {
				return
			}
			yielded = reply.GetHash()
		}
	}
}

// awaitFollowed waits until a reply has arrived, and returns the latest. It fails if ctx or the session has ended.
func (s *Session) awaitFollowed(ctx context.Context, q *followedQuery) (*wire.FollowedReply, error) {
	select {
	case <-q.arrived:
	case <-s.done:
	case <-ctx.Done():
	}
	if err := ctx.Err(); err != nil {
		return nil, wire.Errorf(wire.Code_DEADLINE_EXCEEDED, "the context of the followed query has ended").WithCause(err)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return q.latest, s.machine.ended
}
