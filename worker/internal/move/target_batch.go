package move

import (
	"context"
	"sync"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/migrate"
	"github.com/baton-cluster/baton/worker/internal/live"
)

// The target's side of a batch. The batch's incoming receives the snapshot, and has a part for each session. To the
// session and its clients, a part is a migration of their own.

// addParts creates an entry for each session of a migration that moves many sessions together, so that the sessions'
// clients can connect. It does nothing if the entries exist or the migration has ended.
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

// findPart returns one session's entry in a migration that moves many sessions together. It returns nil if there is no
// such entry, and also for a nil receiver or a move of a single session.
func (in *incoming) findPart(session string) *incoming {
	if in == nil {
		return nil
	}
	in.mu.Lock()
	defer in.mu.Unlock()
	return in.parts[session]
}

// withPhaseOf is called on one session's entry in a migration that moves many sessions together. It returns a migration
// record for that session alone, with the phase and the deadline of the given, newer record of the whole migration.
func (in *incoming) withPhaseOf(batch *wire.Migration) *wire.Migration {
	m := migrate.PartOf(batch, in.m.GetSession(), in.m.GetSourceEpoch())
	m.TokenHash = in.m.GetTokenHash()
	return m
}

// awaitWarmBatch waits for the invited clients of many sessions that move together to connect to this target, and
// returns those that have. After the request's partial_after_us it returns even if none has, because a session that
// misses the batch moves alone later.
func (t *Target) awaitWarmBatch(ctx context.Context, in *incoming, req *wire.WarmReq) (*wire.WarmResp, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(t.ctx, cancel)()
	if us := req.GetPartialAfterUs(); us > 0 {
		defer t.cfg.Clock.AfterFunc(time.Duration(us)*time.Microsecond, cancel).Stop()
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

// awaitClient waits until a client instance has connected to this target. It reports false if the move or ctx ends
// first.
func (in *incoming) awaitClient(ctx context.Context, instance []byte) bool {
	for {
		changed := in.nextChange()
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

// arrivingSession is the target's state of one session in a pivot that moves many sessions together. The session's
// actor is blocked until the pivot has a result.
type arrivingSession struct {
	actor Reserved
	part  *incoming
	state *wire.BatchedState
}

// proposeBatchPivot proposes one pivot for all sessions of a snapshot that this node can take. When the log has
// answered, it activates the sessions that have moved, and reports the outcome to the source through finishArrival.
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
	proposed := t.cfg.Clock.Now()
	t.cfg.Propose([]*wire.Command{{Kind: &wire.Command_Pivot{Pivot: pivot}}}, func(res []*wire.Result, err error) {
		t.cfg.Spawn(func() {
			took := t.cfg.Clock.Now() - proposed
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

// reserveArrivingSessions returns the sessions of a snapshot that this node can take at once, with their actors blocked
// until the pivot has a result. It leaves out a session whose clients have all disconnected from this node. It also
// leaves out a session that this node already has in memory, because the other sessions must not wait for its actor.
func (t *Target) reserveArrivingSessions(in *incoming, states []*wire.BatchedState) []arrivingSession {
	sessions := make([]arrivingSession, 0, len(states))
	for _, state := range states {
		id, warm := state.GetPivot().GetSession(), state.GetPivot().GetWarm()
		part := in.findPart(id)
		if part == nil || len(warm) > 0 && !part.isAnyClientWarm(warm) {
			continue
		}
		if actor := t.cfg.Actors.Reserve(id); actor != nil {
			sessions = append(sessions, arrivingSession{actor, part, state})
		}
	}
	return sessions
}

// activateBatch hands each session its own result from a pivot that moves many sessions, concurrently, which activates
// those that have moved. It returns the response for the source once all sessions have handled their results.
func (t *Target) activateBatch(sessions []arrivingSession, outcome *wire.Result, digest uint64) *wire.TransferResp {
	resp := &wire.TransferResp{Code: outcome.GetCode(), Migration: outcome.GetMigration()}
	var handled sync.WaitGroup
	handled.Add(len(sessions))
	for i, arriving := range sessions {
		res := outcome
		if outcome.GetCode() == wire.Code_OK {
			res = outcome.GetBatch()[i]
		}
		if res.GetCode() == wire.Code_OK {
			resp.Moved = append(resp.Moved, arriving.part.m.GetSession())
		}
		h := &handover{
			t:      t,
			in:     arriving.part,
			live:   live.State{Data: arriving.state.GetLive(), Present: arriving.state.GetHasLive()},
			digest: digest,
			record: outcome.GetMigration(),
			report: func(*wire.TransferResp) { handled.Done() },
		}
		t.cfg.Spawn(func() { arriving.actor.Activate(res, h) })
	}
	handled.Wait()
	return resp
}
