package move

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/migrate"
	"github.com/baton-cluster/baton/store/state"
)

// The source's side of a batch. Its sessions take the steps of a move together. A session that would hold up the others
// leaves the batch, and is served here until it moves alone (H11); see batch_rules.go.

const (
	// batchSuspendGrace is how long a move of many sessions waits for apps to commit the state that they keep in
	// memory. Sessions that take longer leave the batch. No session is frozen yet during this wait.
	batchSuspendGrace = 250 * time.Millisecond
	// BatchFreezeGrace is how long a move of many frozen sessions waits for their commands in flight, and then again
	// for their Freeze hooks. Sessions that take longer leave the batch.
	BatchFreezeGrace = 20 * time.Millisecond
)

// errMovesAlone refuses the freeze of a session that must leave its batch.
var errMovesAlone = errors.New("the session moves alone")

// isBatchable reports whether a session could now move together with others in one migration.
func (src *Source) isBatchable(m *wire.PlannedMove) bool {
	return mayJoinBatch(src.cfg.Actors.Status(m.GetSession()), m.GetEpoch())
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
	departure
	resumeRoom func() // lets the app's ticks continue; set once they have stopped
	// hooked is closed when the application's Freeze hook has returned, and live and hookErr hold its results. It is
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
	clock := src.cfg.Clock
	began := clock.Now()
	b.freezeSessions(req.GetWarm())
	b.keepIfDoneInTime(func(l *leavingSession) <-chan struct{} { return l.frozen.Quiescent() })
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
	cfg := &b.src.cfg
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer cfg.Clock.AfterFunc(batchSuspendGrace, cancel).Stop()
	var stopped sync.WaitGroup
	for _, p := range planned {
		if !b.src.isBatchable(p) {
			continue
		}
		l := &leavingSession{departure: departure{m: migrate.PartOf(b.m, p.GetSession(), p.GetEpoch())}}
		b.sessions = append(b.sessions, l)
		stopped.Add(1)
		cfg.Spawn(func() {
			defer stopped.Done()
			l.resumeRoom, _ = cfg.SuspendRoom(ctx, l.m.GetSession())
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
		b.src.cfg.Spawn(func() { l.serveAgain(b.src) })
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
	if l.frozen != nil {
		src.resumeOrDrop(&l.departure)
	}
}

// keepIfDoneInTime waits until a step has finished for all sessions of the batch, for BatchFreezeGrace at most, and
// removes the sessions that are late. The callback returns a channel that is closed when the step has finished for a
// session, or nil if the session has nothing to wait for.
func (b *outgoingBatch) keepIfDoneInTime(channelOf func(*leavingSession) <-chan struct{}) {
	late := make(chan struct{})
	defer b.src.cfg.Clock.AfterFunc(BatchFreezeGrace, func() { close(late) }).Stop()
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

// freezeSessions freezes the sessions that mayFreezeInBatch accepts. The other sessions leave the batch. The list names
// the clients that have a stream to the target.
func (b *outgoingBatch) freezeSessions(warmClients [][]byte) {
	warm := make(map[string][][]byte, len(b.sessions))
	for _, name := range warmClients {
		instance, session := migrate.SplitBatchClient(name)
		warm[session] = append(warm[session], instance)
	}
	b.keepIf(func(l *leavingSession) bool {
		own := warm[l.m.GetSession()]
		var err error
		l.frozen, l.warm, err = b.src.cfg.Actors.Freeze(l.m, own, func(session Status) error {
			if !mayFreezeInBatch(session, l.m.GetSourceEpoch(), own) {
				return errMovesAlone
			}
			return nil
		})
		return err == nil
	})
}

// takeLiveStates collects the live state of the batch's sessions, by running their Freeze hooks concurrently. A session
// whose hook is slow leaves the batch.
func (b *outgoingBatch) takeLiveStates() {
	cfg := &b.src.cfg
	for _, l := range b.sessions {
		if !cfg.Live.MustMove(l.m.GetSession(), l.m.GetSourceEpoch()) {
			continue
		}
		l.hooked = make(chan struct{})
		cfg.Spawn(func() {
			defer close(l.hooked)
			l.live, l.hookErr = cfg.Live.Freeze(l.m)
		})
	}
	b.keepIfDoneInTime(func(l *leavingSession) <-chan struct{} { return l.hooked })
}

// captureStates returns one snapshot for all sessions of the batch. A session that mayTravelInBatch refuses leaves
// the batch.
func (b *outgoingBatch) captureStates() *wire.ConnectionState {
	cfg := &b.src.cfg
	batch := &wire.ConnectionState{
		Version:   migrate.SnapshotVersion,
		ClusterId: cfg.ClusterID(),
		Migration: b.m.GetId(),
		Target:    b.m.GetTarget().GetWorker(),
	}
	b.keepIf(func(l *leavingSession) bool {
		change, known := l.frozen.LastChange()
		if !mayTravelInBatch(capture{isChangeKnown: known, hookErr: l.hookErr, live: l.live.Data}) {
			return false
		}
		batch.Batch = append(batch.Batch, &wire.BatchedState{
			Pivot:   &wire.BatchedPivot{Session: l.m.GetSession(), Epoch: l.m.GetSourceEpoch(), Change: change, Warm: l.warm},
			Live:    l.live.Data,
			HasLive: l.live.Present,
		})
		return true
	})
	return batch
}

// transfer encrypts the batch's snapshot, sends it to the target's address, and returns the outcome of the pivot.
func (b *outgoingBatch) transfer(state *wire.ConnectionState, addr string) (*wire.TransferResp, error) {
	cfg := &b.src.cfg
	sealed, _, err := migrate.Seal(cfg.Seals.Newest(), migrate.BindingOf(cfg.ClusterID(), b.m), state, cfg.Rand)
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
		if _, found := slices.BinarySearch(moved, l.m.GetSession()); found || b.src.hasLaterEpoch(l.m) {
			l.frozen.HandOver()
			l.resumeRoom()
		} else {
			b.src.cfg.Spawn(func() { l.serveAgain(b.src) })
		}
	}
}

// hasLaterEpoch reports whether the local replica shows a moving session in a later epoch than the one in which the
// move began.
func (src *Source) hasLaterEpoch(m *wire.Migration) bool {
	var sum state.Summary
	src.cfg.View(func(st *state.Reader) { sum, _ = st.Session(m.GetSession()) })
	return sum.Epoch > m.GetSourceEpoch()
}

// abort proposes to abort the batch's migration, and ends the freeze of each session as the log decides. It returns the
// migration's record, which may show that the pivot came first, or nil if the node is stopping.
func (b *outgoingBatch) abort(why string) *wire.Migration {
	records := make([]*wire.Migration, len(b.sessions))
	var ended sync.WaitGroup
	ended.Add(len(b.sessions))
	for i, l := range b.sessions {
		b.src.cfg.Spawn(func() {
			defer ended.Done()
			defer l.resumeRoom()
			records[i] = b.src.abortMove(&l.departure, why)
		})
	}
	ended.Wait()
	return records[0]
}
