package worker

import (
	"slices"
	"sync"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
	"github.com/baton-cluster/baton/worker/internal/move"
)

// What a session's actor does for the source of a move. move.Actors and move.Frozen document the operations.

// freeze records that this worker has stopped serving a session for a move. It names the migration, because the
// source's promise that nothing is in flight holds only for that move (H1). It implements move.Frozen.
type freeze struct {
	s          *session
	migration  uint64
	epoch      uint64      // the epoch in which the move began
	owner      *wire.Owner // the incarnation that the migration names as its source
	attachedAt uint64      // the log position of an Attach that was committed during the freeze, or 0; s.mu guards it
	once       sync.Once
	settled    chan struct{} // closed once no command of the session is in flight
}

func (f *freeze) markQuiescent() { f.once.Do(func() { close(f.settled) }) }

func (a actors) Invite(id string, invitation *wire.Pivot) (clients [][]byte, err error) {
	s := a.w.findSession(id)
	if s == nil {
		return nil, nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.act == nil {
		return nil, nil
	}
	if s.act.epoch != invitation.GetEpoch() {
		return nil, wire.Errorf(wire.Code_STALE_EPOCH, "the session is at epoch %d here", s.act.epoch)
	}
	for client, q := range s.connectedMembers() {
		_ = q.att.link.Send(&wire.ServerFrame{Kind: &wire.ServerFrame_Pivot{Pivot: invitation}})
		clients = append(clients, []byte(client))
	}
	return clients, nil
}

func (a actors) Connections(id string) (list []*wire.Connection) {
	s := a.w.findSession(id)
	if s == nil {
		return nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for client, q := range s.connectedMembers() {
		c := q.att.link.ConnectionInfo()
		c.Client = []byte(client)
		list = append(list, c)
	}
	slices.SortFunc(list, func(a, b *wire.Connection) int { return slices.Compare(a.GetClient(), b.GetClient()) })
	return list
}

func (a actors) Freeze(m *wire.Migration, warm [][]byte, check func(move.Status) error) (f move.Frozen, following [][]byte, err error) {
	a.w.withSession(m.GetSession(), func(s *session) {
		if err = check(s.status()); err != nil {
			s.removeIfIdle()
			return
		}
		s.freeze = &freeze{s: s, migration: m.GetId(), epoch: m.GetSourceEpoch(), owner: m.GetSource(), settled: make(chan struct{})}
		f = s.freeze
		following = s.sendClientsToTarget(warm)
		if !s.isBusy() {
			s.refuseOpsDuringFreeze()
			s.freeze.markQuiescent()
		}
	})
	return f, following, err
}

// sendClientsToTarget tells the attached clients in the list to use their stream to the target, and returns them. It
// disconnects the other attached clients. The session is frozen, and s.mu is held.
func (s *session) sendClientsToTarget(warm [][]byte) (following [][]byte) {
	for client, q := range s.members() {
		if !slices.ContainsFunc(warm, func(w []byte) bool { return string(w) == client }) {
			q.att.link.Bye(wire.Code_RETRY, "the session moves without this client: attach again")
			continue
		}
		following = append(following, []byte(client))
		_ = q.att.link.Send(&wire.ServerFrame{Kind: &wire.ServerFrame_Frozen{Frozen: &wire.Frozen{Migration: s.freeze.migration}}})
	}
	return following
}

func (f *freeze) Quiescent() <-chan struct{} { return f.settled }

func (f *freeze) InterruptHandler() {
	s := f.s
	s.mu.Lock()
	defer s.mu.Unlock()
	if b := s.running; b != nil && s.freeze == f && !b.interrupted {
		b.interrupted = true
		close(b.interruptChannel())
	}
}

func (f *freeze) RunningMethod() (string, bool) {
	s := f.s
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.running == nil {
		return "", false
	}
	return s.running.reqs[0].method, true
}

func (f *freeze) LastChange() (position uint64, known bool) {
	s := f.s
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.act == nil || s.act.epoch != f.epoch || s.stale {
		return 0, false
	}
	return s.act.change, true
}

func (f *freeze) Cursors() (list []*wire.Cursor) {
	s := f.s
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.act == nil {
		return nil
	}
	for client, q := range s.members() {
		list = append(list, &wire.Cursor{Client: []byte(client), Answered: s.act.windows[client].last, PushSent: q.att.pushes.Sent()})
	}
	slices.SortFunc(list, func(a, b *wire.Cursor) int { return slices.Compare(a.GetClient(), b.GetClient()) })
	return list
}

func (f *freeze) HandOver() { f.dropSession(wire.Code_MOVED, "the session has moved") }

func (f *freeze) Abandon() { f.dropSession(wire.Code_SHUTTING_DOWN, shutdownMessage) }

// dropSession ends the freeze and the activation. The clients get the given code and message.
func (f *freeze) dropSession(code wire.Code, message string) {
	s := f.s
	s.mu.Lock()
	defer s.mu.Unlock()
	s.freeze = nil
	s.deactivate(code, message)
	s.resumeWork()
}

func (f *freeze) Resume(claim *wire.Result) bool {
	if !f.unfreeze(claim) {
		return false
	}
	// Events about the session were ignored during the freeze, so check now whether its epoch has ended.
	f.s.w.deactivateIfEpochOver(f.s.id)
	return true
}

// unfreeze serves a session again after its move has failed. The result is that of a Claim command, which has confirmed
// this owner. unfreeze reports false, and does nothing, if an Attach was committed after that Claim. The caller must
// then propose another Claim.
func (f *freeze) unfreeze(claim *wire.Result) bool {
	s := f.s
	s.mu.Lock()
	defer s.mu.Unlock()
	if claim.GetPosition() < f.attachedAt {
		return false
	}
	s.freeze = nil
	for _, q := range s.queues {
		// Forget an outstanding request for an acknowledgement, so that it can be sent
		// again: the client's response went to the target, or was lost.
		q.ackWanted = q.ackWanted && q.acking
		_ = q.att.link.Send(&wire.ServerFrame{Kind: &wire.ServerFrame_Unfrozen{Unfrozen: &wire.Unfrozen{Migration: f.migration}}})
	}
	switch {
	case s.isBusy() && f.attachedAt == 0, s.act != nil && claim.GetPosition() < s.act.last:
		// The freeze was aborted while a handler was running or a command was in
		// flight. Its result belongs to the present activation, and this claim may
		// be older even if its result arrives later: claim again afterwards.
		s.handleUnusableRow()
	case s.act == nil && len(claim.GetRow().GetAttachments()) == 0:
	case s.needsReplica(claim): // the actor claims again, because it can wait for the replica
		s.handleUnusableRow()
		s.ops = append(s.ops, activateOp(state.Summary{Epoch: f.epoch, Owner: f.owner}))
	default:
		s.rebuildActivation(claim)
		s.detachClientsWithoutStream()
		s.sendHeldReplies()
		s.recheckQueues()
	}
	s.resumeWork()
	return true
}

// resumeWork runs the work that a freeze delayed. s.mu is held.
func (s *session) resumeWork() {
	if len(s.ops) > 0 || len(s.calls) > 0 || s.act != nil {
		s.wakeActor()
	} else {
		s.removeIfIdle()
	}
}
