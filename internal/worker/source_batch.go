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
	// batchSuspendGrace is how long a move of many sessions waits for apps to commit the state that they keep in
	// memory. Sessions that take longer leave the batch. No session is frozen yet during this wait.
	batchSuspendGrace = 250 * time.Millisecond
	// batchFreezeGrace is how long a move of many frozen sessions waits for their commands in flight, and then again
	// for their Freeze hooks. Sessions that take longer leave the batch.
	batchFreezeGrace = 20 * time.Millisecond
)

// isBatchable reports whether a session could now move together with others in one migration: it is active, has few
// clients, and runs no handler.
func (src *Source) isBatchable(m *wire.PlannedMove) bool {
	s := src.w.findSession(m.GetSession())
	if s == nil {
		return false
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mayFreezeInBatch(m.GetEpoch())
}

// mayFreezeInBatch reports whether the session can move together with others: it is served in the given epoch, has few
// clients, and runs no handler. s.mu is held.
func (s *session) mayFreezeInBatch(epoch uint64) bool {
	return s.service() == serviceServing && s.act.epoch == epoch && s.running == nil && len(s.act.windows) <= migrate.BatchedClientsMax
}

// inviteToBatch tells the clients of all sessions that move together to connect to the target, and returns those
// clients. The clients of each session get a token that is valid only for that session.
func (src *Source) inviteToBatch(req *wire.InviteReq) *wire.InviteResp {
	resp, target := &wire.InviteResp{}, targetOf(req)
	for _, planned := range req.GetBatch() {
		id := planned.GetSession()
		token := migrate.SessionToken(req.GetToken(), id)
		part := migrate.PartOf(req.GetMigration(), id, planned.GetEpoch())
		clients, _ := src.inviteClients(part, target, token[:]) // a session of another epoch stays
		for _, instance := range clients {
			resp.Clients = append(resp.Clients, migrate.BatchClient(instance, id))
		}
	}
	return resp
}

// outgoingBatch is the source's state of a migration that moves many sessions together. Only the goroutine that runs
// the migration uses it.
type outgoingBatch struct {
	src      *Source
	m        *wire.Migration
	sessions []*leavingSession // the sessions that have not left the batch
}

// leavingSession is the source's state of one session in a migration that moves many sessions together.
type leavingSession struct {
	m          *wire.Migration // the batch's migration, narrowed to this session by migrate.PartOf
	resumeRoom func()          // lets the app's ticks continue; set once they have stopped
	s          *session
	f          *freeze // nil until the session is frozen
	// hooked is closed when the application's Freeze hook has returned, and f.live and hookErr hold its results. It is
	// nil if the hook does not run for this session.
	hooked  chan struct{}
	hookErr error
}

// runBatch does the source's part of a migration that moves many sessions together. It freezes the sessions, sends one
// snapshot for all, and ends the freezes by the outcome. A session that would delay the others leaves the batch and is
// served again.
func (src *Source) runBatch(ctx context.Context, req *wire.SendSessionReq) (*wire.SendSessionResp, error) {
	b := &outgoingBatch{src: src, m: req.GetMigration()}
	if err := src.checkIsSource(b.m); err != nil {
		return nil, err
	}
	b.stopRooms(ctx, req.GetBatch())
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

// stopRooms stops the ticks and signal handlers of the planned sessions, concurrently. The
// sessions that can move together, and for which this succeeds within batchSuspendGrace, become the batch.
func (b *outgoingBatch) stopRooms(ctx context.Context, planned []*wire.PlannedMove) {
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
			l.resumeRoom, _ = w.rooms.Handlers.Suspend(ctx, l.m.GetSession())
		})
	}
	stopped.Wait()
	b.sessions = slices.DeleteFunc(b.sessions, func(l *leavingSession) bool { return l.resumeRoom == nil })
}

// keepIf removes from the batch the sessions for which the callback returns false, and serves them again. It must be
// called before the snapshot is sent. The snapshot then does not name those sessions, so no pivot of this batch can
// move them.
func (b *outgoingBatch) keepIf(stays func(*leavingSession) bool) {
	b.sessions = slices.DeleteFunc(b.sessions, func(l *leavingSession) bool {
		if stays(l) {
			return false
		}
		b.src.w.spawn(func() { l.serveAgain(b.src) })
		return true
	})
}

// serveAgain resumes a session that has dropped out of a move of many sessions: it ends the freeze, and restarts the
// session's ticks. The caller must know that the batch's pivot cannot move the session any more.
func (l *leavingSession) serveAgain(src *Source) {
	defer l.resumeRoom()
	if l.hooked != nil {
		<-l.hooked
	}
	if l.f == nil {
		return
	}
	src.resumeOrDrop(l.s, l.f, l.m)
}

// keepIfDoneInTime waits until a step has finished for all sessions of the batch, for batchFreezeGrace at most, and
// removes the sessions that are late. The callback returns a channel that is closed when the step has finished for a
// session, or nil if the session has nothing to wait for.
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

// freezeSessions freezes each session of the batch whose clients all have a stream to the target, according to the
// given list. The other sessions leave the batch, so a batch disconnects no client.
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

// freezeInBatch freezes a session for a move together with others. The list names its clients that have a stream to the
// target. It returns nil if the session must move alone, for example because a client is missing from the list or a
// handler is running.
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

// takeLiveStates collects the live state of the batch's sessions, by running their Freeze hooks concurrently. A session
// whose hook is slow leaves the batch.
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

// captureStates returns one snapshot for all sessions of the batch. A session for which captureState returns nil leaves
// the batch.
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

// captureState returns a frozen session's part of the batch's snapshot. It returns nil if the session must move alone:
// its activation is missing or out of date, its Freeze hook has failed, or it has too much live state.
func (l *leavingSession) captureState() *wire.BatchedState {
	s, epoch := l.s, l.m.GetSourceEpoch()
	var own wire.ConnectionState
	s.mu.Lock()
	known := s.act != nil && s.act.epoch == epoch && !s.stale
	if known {
		own.Change = s.act.change
	}
	s.mu.Unlock()
	if !known || l.hookErr != nil || len(l.f.live.Data) > migrate.BatchedLiveBytesMax {
		return nil
	}
	return &wire.BatchedState{
		Pivot: &wire.BatchedPivot{Session: s.id, Epoch: epoch, Change: own.Change, Warm: l.f.warm},
		Live:  l.f.live.Data, HasLive: l.f.live.Present,
	}
}

// transfer encrypts the batch's snapshot, sends it to the target's address, and returns the outcome of the pivot.
func (b *outgoingBatch) transfer(state *wire.ConnectionState, addr string) (*wire.TransferResp, error) {
	w := b.src.w
	sealed, _, err := migrate.Seal(w.cfg.Seals.Newest(), migrate.BindingOf(w.cfg.ClusterID(), b.m), state, w.cfg.Rand)
	if err != nil {
		return nil, err
	}
	return b.src.sendSnapshot(b.m, addr, migrate.NewOutgoing(b.m.GetId(), 1, nil, sealed))
}

// finish ends the freezes after the batch's pivot was committed. It drops the sessions that the target reports as
// moved, or that the local replica shows in a later epoch. For each other session it asks the log whether this worker
// is still the owner.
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

// hasLaterEpoch reports whether the local replica shows a moving session in a later epoch than the one in which the
// move began.
func (src *Source) hasLaterEpoch(m *wire.Migration) bool {
	var sum store.Summary
	src.w.cfg.View(func(st *store.Reader) { sum, _ = st.Session(m.GetSession()) })
	return sum.Epoch > m.GetSourceEpoch()
}

// abort proposes to abort the batch's migration, and ends the freeze of each session as the log decides. It returns the
// migration's record, which may show that the pivot came first, or nil if the node is stopping.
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
