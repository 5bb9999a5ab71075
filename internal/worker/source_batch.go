package worker

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/migrate"
	"github.com/baton-cluster/baton/store"
)

// The source's side of a batch. Its sessions take the steps of a move together. A session that would hold up the others
// leaves the batch, and is served here until it moves alone (H11).

const (
	// batchSuspendGrace is how long a batch waits for apps to save the memory of its rooms. No session is frozen yet.
	batchSuspendGrace = 250 * time.Millisecond
	// batchFreezeGrace is how long a frozen batch waits for commands in flight, and then again for the Freeze hooks.
	batchFreezeGrace = 20 * time.Millisecond
)

// isBatchable reports whether a session could move in a batch now.
func (src *Source) isBatchable(m *wire.PlannedMove) bool {
	s := src.w.findSession(m.GetSession())
	if s == nil || src.w.streams.HasSession(s.id) {
		return false
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mayFreezeInBatch(m.GetEpoch())
}

// mayFreezeInBatch reports whether the session is served in an epoch, has few clients, and runs no handler. s.mu is held.
func (s *session) mayFreezeInBatch(epoch uint64) bool {
	return s.service() == serviceServing && s.act.epoch == epoch && s.running == nil && len(s.act.windows) <= migrate.BatchedClientsMax
}

// inviteToBatch is Invite for a batch. The clients of each session get a token of their own.
func (src *Source) inviteToBatch(req *wire.InviteReq) *wire.InviteResp {
	resp, target := &wire.InviteResp{}, targetOf(req)
	for _, planned := range req.GetBatch() {
		id := planned.GetSession()
		token := migrate.SessionToken(req.GetToken(), id)
		clients, _ := src.inviteClients(
			migrate.PartOf(req.GetMigration(), id, planned.GetEpoch()),
			target,
			token[:],
		) // a session of another epoch stays
		for _, instance := range clients {
			resp.Clients = append(resp.Clients, migrate.BatchClient(instance, id))
		}
	}
	return resp
}

// outgoingBatch is a batch that this node sends. Only its own goroutine uses it.
type outgoingBatch struct {
	src      *Source
	m        *wire.Migration
	sessions []*leavingSession // those that are still in the batch
}

// leavingSession is a session of an outgoingBatch.
type leavingSession struct {
	m          *wire.Migration // see migrate.PartOf
	resumeRoom func()          // set once its room and its byte streams are stopped
	s          *session
	f          *freeze // nil until it is frozen
	// hooked is closed when the Freeze hook has set f.live and hookErr. It is nil if the hook does not run.
	hooked  chan struct{}
	hookErr error
}

// runBatch is runMove for a batch that has begun.
func (src *Source) runBatch(ctx context.Context, req *wire.SendSessionReq) (*wire.SendSessionResp, error) {
	b := &outgoingBatch{src: src, m: req.GetMigration()}
	if err := src.checkIsSource(b.m); err != nil {
		return nil, err
	}
	b.stopRoomsAndStreams(ctx, req.GetBatch())
	clock := src.w.cfg.Clock
	began := clock.Now()
	b.freezeSessions(req.GetWarm())
	b.keepIfDoneInTime(func(l *leavingSession) <-chan struct{} { return l.f.settled })
	b.takeLiveStates()
	state := b.captureStates()
	if len(b.sessions) == 0 {
		return nil, wire.Errorf(wire.Code_RETRY, "no session of the batch could move with the others, so each will move alone")
	}
	frozen := clock.Now()
	out, err := b.transfer(state, req.GetTargetAddr())
	resp := &wire.SendSessionResp{Migration: out.GetMigration(), CommitUs: out.GetCommitUs()}
	if hasPivoted(resp.Migration) {
		b.finish(out.GetMoved())
	} else {
		resp.Migration = b.abort(abortReason(out, err))
	}
	resp.PauseUs, resp.FreezeUs = uint64((clock.Now() - began).Microseconds()), uint64((frozen - began).Microseconds())
	resp.TransferUs = resp.PauseUs - resp.FreezeUs
	switch {
	case hasPivoted(resp.Migration):
		return resp, nil
	case err == nil:
		err = wire.Errorf(out.GetCode(), "the target could not take the batch")
	}
	return nil, err
}

// stopRoomsAndStreams fills the batch with the planned sessions whose rooms and byte streams stop in time.
func (b *outgoingBatch) stopRoomsAndStreams(ctx context.Context, planned []*wire.PlannedMove) {
	w := b.src.w
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer w.cfg.Clock.AfterFunc(batchSuspendGrace, cancel).Stop()
	var stopped sync.WaitGroup
	for _, p := range planned {
		if !b.src.isBatchable(p) {
			continue
		}
		l := &leavingSession{m: migrate.PartOf(b.m, p.GetSession(), p.GetEpoch())}
		b.sessions = append(b.sessions, l)
		stopped.Add(1)
		w.spawn(func() {
			defer stopped.Done()
			l.resumeRoom, _ = b.src.stopRoomAndStreams(ctx, l.m)
		})
	}
	stopped.Wait()
	b.sessions = slices.DeleteFunc(b.sessions, func(l *leavingSession) bool { return l.resumeRoom == nil })
}

// keepIf keeps the sessions for which stays returns true. The others leave the batch, and are served again. No snapshot
// names them, so no pivot of this batch can move them.
func (b *outgoingBatch) keepIf(stays func(*leavingSession) bool) {
	b.sessions = slices.DeleteFunc(b.sessions, func(l *leavingSession) bool {
		if stays(l) {
			return false
		}
		b.src.w.spawn(func() { l.serveAgain(b.src) })
		return true
	})
}

// serveAgain undoes what a batch has done to a session that its pivot cannot move any more.
func (l *leavingSession) serveAgain(src *Source) {
	defer l.resumeRoom()
	if l.hooked != nil {
		<-l.hooked
	}
	if l.f == nil {
		src.w.streams.RestartHandlers(l.m)
		return
	}
	src.resumeOrDrop(l.s, l.f, l.m)
}

// keepIfDoneInTime keeps the sessions whose channel is nil, or is closed within batchFreezeGrace.
func (b *outgoingBatch) keepIfDoneInTime(channelOf func(*leavingSession) <-chan struct{}) {
	late := make(chan struct{})
	defer b.src.w.cfg.Clock.AfterFunc(batchFreezeGrace, func() { close(late) }).Stop()
	b.keepIf(func(l *leavingSession) bool {
		done := channelOf(l)
		if done == nil {
			return true
		}
		select {
		case <-done:
		case <-late:
		}
		select {
		case <-done:
			return true
		default:
			return false
		}
	})
}

// freezeSessions freezes the sessions whose members are all warm. So a batch disconnects nobody.
func (b *outgoingBatch) freezeSessions(warmClients [][]byte) {
	warm := make(map[string][][]byte, len(b.sessions))
	for _, name := range warmClients {
		instance, session := migrate.SplitBatchClient(name)
		warm[session] = append(warm[session], instance)
	}
	b.keepIf(func(l *leavingSession) bool {
		if l.s = b.src.w.findSession(l.m.GetSession()); l.s != nil {
			l.f = l.s.freezeInBatch(l.m, warm[l.s.id])
		}
		return l.f != nil
	})
}

// freezeInBatch freezes the session, or returns nil if it must move alone.
func (s *session) freezeInBatch(m *wire.Migration, warm [][]byte) *freeze {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.mayFreezeInBatch(m.GetSourceEpoch()) {
		return nil
	}
	for client := range s.connectedMembers() {
		if !isWarm(warm, client) {
			return nil
		}
	}
	return s.beginFreeze(m.GetId(), warm)
}

// takeLiveStates runs the Freeze hooks of the sessions, all at once.
func (b *outgoingBatch) takeLiveStates() {
	w := b.src.w
	for _, l := range b.sessions {
		if !w.live.MustMove(l.s.id, l.m.GetSourceEpoch()) {
			continue
		}
		l.hooked = make(chan struct{})
		w.spawn(func() {
			defer close(l.hooked)
			l.f.live, l.hookErr = w.live.Freeze(l.m)
		})
	}
	b.keepIfDoneInTime(func(l *leavingSession) <-chan struct{} { return l.hooked })
}

// captureStates returns the batch's snapshot. Sessions that it cannot hold leave the batch.
func (b *outgoingBatch) captureStates() *wire.ConnectionState {
	w := b.src.w
	batch := &wire.ConnectionState{
		Version:   migrate.SnapshotVersion,
		ClusterId: w.cfg.ClusterID(),
		Migration: b.m.GetId(),
		Target:    b.m.GetTarget().GetWorker(),
	}
	b.keepIf(func(l *leavingSession) bool {
		state := l.captureState()
		if state != nil {
			batch.Batch = append(batch.Batch, state)
		}
		return state != nil
	})
	return batch
}

// captureState returns the state of a quiescent session. It returns nil if the session needs a Claim, or has byte streams
// or much live state.
func (l *leavingSession) captureState() *wire.BatchedState {
	s, epoch := l.s, l.m.GetSourceEpoch()
	var own wire.ConnectionState
	s.mu.Lock()
	known := s.act != nil && s.act.epoch == epoch && !s.stale
	if known {
		own.Change, own.StreamsSince = s.act.change, s.act.streamsSince
	}
	s.mu.Unlock()
	s.w.streams.CaptureStates(l.m, &own)
	if !known || l.hookErr != nil || len(l.f.live.Data) > migrate.BatchedLiveBytesMax || len(own.Streams) > 0 {
		return nil
	}
	return &wire.BatchedState{
		Pivot: &wire.BatchedPivot{Session: s.id, Epoch: epoch, Change: own.Change, Warm: l.f.warm},
		Live:  l.f.live.Data, HasLive: l.f.live.Present, StreamsSince: own.StreamsSince,
	}
}

// transfer seals and sends the snapshot, and returns the outcome of the pivot.
func (b *outgoingBatch) transfer(state *wire.ConnectionState, addr string) (*wire.TransferResp, error) {
	w := b.src.w
	sealed, _, err := migrate.Seal(w.cfg.Seals.Newest(), migrate.BindingOf(w.cfg.ClusterID(), b.m), state, w.cfg.Rand)
	if err != nil {
		return nil, err
	}
	return b.src.sendSnapshot(b.m, addr, migrate.NewOutgoing(b.m.GetId(), 1, nil, sealed))
}

// finish ends the freezes after the batch has pivoted. The log decides about each session that is not known to have moved.
func (b *outgoingBatch) finish(moved []string) {
	slices.Sort(moved)
	for _, l := range b.sessions {
		if _, found := slices.BinarySearch(moved, l.s.id); found || b.src.hasLaterEpoch(l.m) {
			l.s.finishMove()
			l.resumeRoom()
		} else {
			b.src.w.spawn(func() { l.serveAgain(b.src) })
		}
	}
}

// hasLaterEpoch reports whether the local state machine shows that a migration's session has left its source epoch.
func (src *Source) hasLaterEpoch(m *wire.Migration) bool {
	var sum store.Summary
	src.w.cfg.View(func(st *store.Reader) { sum, _ = st.Session(m.GetSession()) })
	return sum.Epoch > m.GetSourceEpoch()
}

// abort is abortMove for all sessions of the snapshot.
func (b *outgoingBatch) abort(why string) *wire.Migration {
	records := make([]*wire.Migration, len(b.sessions))
	var ended sync.WaitGroup
	ended.Add(len(b.sessions))
	for i, l := range b.sessions {
		b.src.w.spawn(func() {
			defer ended.Done()
			defer l.resumeRoom()
			records[i] = b.src.abortMove(l.s, l.f, l.m, why)
		})
	}
	ended.Wait()
	return records[0]
}
