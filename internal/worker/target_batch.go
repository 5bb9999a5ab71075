package worker

import (
	"context"
	"sync"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/migrate"
)

// The target's side of a batch. The batch's incoming receives the snapshot, and has a part for each session. To the
// session and its clients, a part is a migration of their own.

// addParts makes a batch expect the clients of its sessions, unless it does so already or has ended.
func (in *incoming) addParts(req *wire.PrepareReq, clusterID []byte) {
	parts := make(map[string]*incoming, len(req.GetBatch()))
	for _, planned := range req.GetBatch() {
		m := migrate.PartOf(in.m, planned.GetSession(), planned.GetEpoch())
		m.TokenHash = migrate.HashToken(
			migrate.SessionToken(req.GetToken(), m.Session),
			clusterID,
			m.Session,
			m.SourceEpoch,
			m.Source,
			m.Target,
		)
		parts[m.Session] = newIncoming(m)
	}
	in.mu.Lock()
	defer in.mu.Unlock()
	if in.parts == nil && !in.closed {
		in.parts = parts
	}
}

// findPart returns the part of a batch for a session, or nil. in may be nil, or no batch.
func (in *incoming) findPart(session string) *incoming {
	if in == nil {
		return nil
	}
	in.mu.Lock()
	defer in.mu.Unlock()
	return in.parts[session]
}

// withPhaseOf returns the migration of a part, with the phase and the deadline of a later record of its batch.
func (in *incoming) withPhaseOf(batch *wire.Migration) *wire.Migration {
	m := migrate.PartOf(batch, in.m.GetSession(), in.m.GetSourceEpoch())
	m.TokenHash = in.m.GetTokenHash()
	return m
}

// awaitWarmBatch is AwaitWarm for a batch. After partial_after_us it returns even without a warm client, because each
// session that stays gets a move of its own.
func (t *Target) awaitWarmBatch(ctx context.Context, in *incoming, req *wire.WarmReq) (*wire.WarmResp, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(t.w.ctx, cancel)()
	if us := req.GetPartialAfterUs(); us > 0 {
		defer t.w.cfg.Clock.AfterFunc(time.Duration(us)*time.Microsecond, cancel).Stop()
	}
	resp := &wire.WarmResp{}
	for _, name := range req.GetClients() {
		instance, session := migrate.SplitBatchClient(name)
		if part := in.findPart(session); part != nil && part.awaitClient(ctx, instance) {
			resp.Clients = append(resp.Clients, name)
		}
	}
	return resp, nil
}

// awaitClient reports whether a client is warm, or becomes so before the move or ctx ends.
func (in *incoming) awaitClient(ctx context.Context, instance []byte) bool {
	for {
		changed := in.changed.nextWake()
		switch {
		case in.isAnyClientWarm([][]byte{instance}):
			return true
		case ctx.Err() != nil, in.isClosed():
			return false
		}
		select {
		case <-changed:
		case <-ctx.Done():
		}
	}
}

// arrivingSession is a session that the pivot of a batch names. Its actor is committing until the pivot has a result.
type arrivingSession struct {
	s     *session
	part  *incoming
	state *wire.BatchedState
}

// proposeBatchPivot proposes the pivot of a batch, activates the sessions that it moves, and settles the arrival.
func (t *Target) proposeBatchPivot(in *incoming, a *arrival, state *wire.ConnectionState, digest uint64) {
	sessions := t.reserveArrivingSessions(in, state.GetBatch())
	if len(sessions) == 0 {
		t.finishArrival(in, a, &wire.TransferResp{Code: wire.Code_CLIENT_CANNOT_REACH}, nil)
		return
	}
	pivot := &wire.CommitPivot{Migration: in.m.GetId(), Digest: digest, Attested: state.GetMigration()}
	for _, arriving := range sessions {
		pivot.Batch = append(pivot.Batch, arriving.state.GetPivot())
	}
	proposed := t.w.cfg.Clock.Now()
	t.w.propose([]*wire.Command{{Kind: &wire.Command_Pivot{Pivot: pivot}}}, func(res []*wire.Result, err error) {
		t.w.spawn(func() {
			took := t.w.cfg.Clock.Now() - proposed
			outcome := &wire.Result{Code: wire.CodeOf(err)}
			if err == nil {
				outcome = res[0]
			}
			resp := t.activateBatch(sessions, outcome, digest)
			resp.CommitUs = uint64(took.Microseconds())
			t.finishArrival(in, a, resp, nil)
		})
	})
}

// reserveArrivingSessions returns the sessions of a snapshot that this node can take at once. It leaves out a session
// whose clients have all left, and one that it has in memory, because the batch must not wait for an actor.
func (t *Target) reserveArrivingSessions(in *incoming, states []*wire.BatchedState) []arrivingSession {
	sessions := make([]arrivingSession, 0, len(states))
	for _, state := range states {
		id, warm := state.GetPivot().GetSession(), state.GetPivot().GetWarm()
		part := in.findPart(id)
		if part == nil || len(warm) > 0 && !part.isAnyClientWarm(warm) {
			continue
		}
		if s := t.w.reserveSession(id); s != nil {
			sessions = append(sessions, arrivingSession{s, part, state})
		}
	}
	return sessions
}

// activateBatch gives each session its result of the pivot, and returns when all have handled it. The sessions do not
// wait for each other.
func (t *Target) activateBatch(sessions []arrivingSession, outcome *wire.Result, digest uint64) *wire.TransferResp {
	resp := &wire.TransferResp{Code: outcome.GetCode(), Migration: outcome.GetMigration()}
	committed := outcome.GetMigration().GetDigest() == digest
	var handled sync.WaitGroup
	handled.Add(len(sessions))
	for i, arriving := range sessions {
		res := outcome
		if outcome.GetCode() == wire.Code_OK {
			res = outcome.GetBatch()[i]
		}
		if res.GetCode() == wire.Code_OK {
			resp.Moved = append(resp.Moved, arriving.s.id)
		}
		t.w.spawn(func() { arriving.activate(res, committed, handled.Done) })
	}
	handled.Wait()
	return resp
}

// activate handles the session's result, calls done, and then runs the session's actor.
func (a arrivingSession) activate(result *wire.Result, committed bool, done func()) {
	var with carried
	state := &wire.ConnectionState{Live: a.state.GetLive(), HasLive: a.state.GetHasLive(), StreamsSince: a.state.GetStreamsSince()}
	a.s.finishCommit([]*wire.Result{result}, nil,
		func(s *session, res []*wire.Result) { with = s.installCarriedState(res[0], state, committed) },
		func(res []*wire.Result, err error) {
			a.part.handlePivotResult(a.s, res, err, with)
			done()
		})
}
