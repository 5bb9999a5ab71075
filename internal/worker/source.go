package worker

import (
	"context"
	"slices"
	"sync"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/internal/worker/handler"
	"github.com/baton-cluster/baton/internal/worker/live"
	"github.com/baton-cluster/baton/migrate"
	"github.com/baton-cluster/baton/store"
)

// Source is the part of a Worker that moves sessions to other nodes
// (ARCHITECTURE.md, "Life of a move", steps 4 to 7, and rules H1 to H3). The
// state of a move is the freeze of its session.
type Source struct{ w *Worker }

// Source returns the part of the worker that moves sessions to other nodes.
func (w *Worker) Source() *Source { return &w.source }

// capturesMax is how many snapshots the source sends in one move. It takes another snapshot if the log refuses the
// pivot because the session has changed since the last one.
const capturesMax = 2

// freeze records that this worker has stopped serving a session for a move. It names the migration, because the
// source's promise that nothing is in flight holds only for that move (H1).
type freeze struct {
	migration uint64
	warm      [][]byte // the attached clients that already have a stream to the target
	conns     []*wire.Connection
	live      live.State
	last      uint64 // the log position of an Attach that was committed during the freeze, or 0
	once      sync.Once
	settled   chan struct{} // closed once no command of the session is in flight
}

func (f *freeze) markQuiescent() { f.once.Do(func() { close(f.settled) }) }

// Invite tells the attached clients of a moving session to connect to the target, and gives them the token for that
// ("Life of a move", step 4). It returns the ids of those client instances. The source continues to serve.
func (src *Source) Invite(req *wire.InviteReq) (*wire.InviteResp, error) {
	if req.GetMigration().IsBatch() {
		return src.inviteToBatch(req), nil
	}
	clients, err := src.inviteClients(req.GetMigration(), targetOf(req), req.GetToken())
	return &wire.InviteResp{Clients: clients}, err
}

func targetOf(req *wire.InviteReq) *wire.NodeInfo {
	at := req.GetEndpoint()
	return &wire.NodeInfo{
		Id:       req.GetMigration().GetTarget().GetWorker(),
		Name:     req.GetTargetName(),
		Host:     at.GetHost(),
		UserPort: at.GetUserPort(),
	}
}

// inviteClients sends the connected clients of one moving session the target's address and the move's token, and
// returns their instance ids. It returns none if the session is not active here.
func (src *Source) inviteClients(m *wire.Migration, target *wire.NodeInfo, token []byte) (clients [][]byte, err error) {
	s := src.w.findSession(m.GetSession())
	if s == nil {
		return nil, nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.act == nil {
		return nil, nil
	}
	if s.act.epoch != m.GetSourceEpoch() {
		return nil, wire.Errorf(wire.Code_STALE_EPOCH, "the session is at epoch %d here", s.act.epoch)
	}
	for client, q := range s.connectedMembers() {
		_ = q.att.link.Send(&wire.ServerFrame{Kind: &wire.ServerFrame_Pivot{Pivot: &wire.Pivot{
			Migration: m.GetId(), Target: target, Token: token, Epoch: m.GetSourceEpoch(),
		}}})
		clients = append(clients, []byte(client))
	}
	return clients, nil
}

// SendSession freezes a session, sends its live state to the target, and returns once this node knows the move's
// outcome ("Life of a move", steps 5 to 7). If ctx ends first, SendSession returns but the move continues, because only
// an outcome may end a freeze.
func (src *Source) SendSession(ctx context.Context, req *wire.SendSessionReq) (*wire.SendSessionResp, error) {
	type answer struct {
		resp *wire.SendSessionResp
		err  error
	}
	ch := make(chan answer, 1)
	src.w.spawn(func() {
		resp, err := src.runMove(ctx, req)
		ch <- answer{resp, err}
	})
	select {
	case a := <-ch:
		return a.resp, a.err
	case <-ctx.Done():
		return nil, wire.Errorf(wire.Code_DEADLINE_EXCEEDED, "the move continues; its outcome will be in the log")
	}
}

func (src *Source) runMove(ctx context.Context, req *wire.SendSessionReq) (*wire.SendSessionResp, error) {
	m := req.GetMigration()
	if err := src.awaitMigrationBegun(ctx, m); err != nil {
		return nil, err
	}
	if m.IsBatch() {
		return src.runBatch(ctx, req)
	}
	// Stop everything that can change the session: first what runs beside the actor, then the actor.
	resumeRoom, err := src.w.rooms.Handlers.Suspend(ctx, m.GetSession())
	if err != nil {
		return nil, err
	}
	defer resumeRoom()
	s, f, err := src.freezeSession(req)
	if err != nil {
		return nil, err
	}
	began := src.w.cfg.Clock.Now()
	resp := &wire.SendSessionResp{Connections: f.conns}
	// Wait for the commands in flight, and send the snapshot. Unless the target reports the pivot, the log must decide.
	out, err := src.quiesceAndTransfer(s, f, req, func() { resp.FreezeUs = uint64((src.w.cfg.Clock.Now() - began).Microseconds()) })
	if err == nil && out.GetCode() == wire.Code_OK {
		s.finishMove()
		resp.Migration, resp.CommitUs = out.GetMigration(), out.GetCommitUs()
	} else {
		resp.Migration = src.abortMove(s, f, m, abortReason(out, err))
	}
	resp.PauseUs = uint64((src.w.cfg.Clock.Now() - began).Microseconds())
	resp.TransferUs = resp.PauseUs - resp.FreezeUs
	switch {
	case hasPivoted(resp.GetMigration()):
		return resp, nil
	case err == nil:
		err = wire.Errorf(out.GetCode(), "the target could not take the session")
	}
	return nil, err
}

func (src *Source) quiesceAndTransfer(s *session, f *freeze, req *wire.SendSessionReq, settled func()) (*wire.TransferResp, error) {
	if err := src.awaitQuiescence(s, f); err != nil {
		return nil, err
	}
	var err error
	if f.live, err = src.w.live.Freeze(req.GetMigration()); err != nil {
		return nil, err
	}
	settled()
	return src.transferSession(s, f, req)
}

// awaitMigrationBegun waits until the local replica shows the migration, and fails if the migration has ended already.
// The source may freeze only after that, because only then will its replica show how the migration ends (H3).
func (src *Source) awaitMigrationBegun(ctx context.Context, m *wire.Migration) error {
	for {
		changed := src.w.changed.nextWake()
		var seen *wire.Migration
		src.w.cfg.View(func(st *store.Reader) { seen = st.Migration(m.GetId()) })
		switch {
		case seen == nil:
		case seen.GetPhase() != wire.Phase_PHASE_BEGUN:
			return wire.Errorf(wire.Code_MIGRATION_ENDED, "the migration is over: %s", seen.GetWhy())
		default:
			return nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return wire.Errorf(wire.Code_DEADLINE_EXCEEDED, "this node has not applied the migration in time")
		case <-src.w.ctx.Done():
			return wire.Errorf(wire.Code_SHUTTING_DOWN, "the node is shutting down")
		}
	}
}

// freezeSession stops serving a session for a move, and tells its clients to send further requests to the target.
// Handlers and commands may still be under way when it returns; see awaitQuiescence.
func (src *Source) freezeSession(req *wire.SendSessionReq) (s *session, f *freeze, err error) {
	m := req.GetMigration()
	if err := src.checkIsSource(m); err != nil {
		return nil, nil, err
	}
	src.w.withSession(m.GetSession(), func(found *session) {
		s = found
		if err = s.checkCanFreeze(req); err != nil {
			s.removeIfIdle()
			return
		}
		conns := s.connections()
		f = s.beginFreeze(m.GetId(), req.GetWarm())
		f.conns = conns
	})
	return s, f, err
}

func (src *Source) checkIsSource(m *wire.Migration) error {
	if m.GetSource().GetWorker() != src.w.cfg.ID || m.GetSource().GetIncarnation() != src.w.Incarnation() {
		return wire.Errorf(wire.Code_SOURCE_STALE, "this is not the incarnation that the migration names")
	}
	return nil
}

// beginFreeze freezes a session for a migration. The list names the clients that already have a stream to the target.
// These are told to use that stream, and the other attached clients are disconnected. The session must not be frozen
// yet. s.mu is held.
func (s *session) beginFreeze(migration uint64, warm [][]byte) *freeze {
	f := &freeze{migration: migration, settled: make(chan struct{})}
	s.freeze = f
	for client, q := range s.members() {
		if !isWarm(warm, client) {
			q.att.link.Bye(wire.Code_RETRY, "the session moves without this client: attach again")
			continue
		}
		f.warm = append(f.warm, []byte(client))
		_ = q.att.link.Send(&wire.ServerFrame{Kind: &wire.ServerFrame_Frozen{Frozen: &wire.Frozen{Migration: migration}}})
	}
	if !s.isBusy() {
		s.refuseOpsDuringFreeze()
		f.markQuiescent()
	}
	return f
}

func (s *session) checkCanFreeze(req *wire.SendSessionReq) error {
	m := req.GetMigration()
	if s.freeze != nil {
		return wire.Errorf(wire.Code_FROZEN, "the session is frozen for migration %d", s.freeze.migration)
	}
	if s.act != nil && s.act.epoch != m.GetSourceEpoch() {
		return wire.Errorf(wire.Code_STALE_EPOCH, "the session is at epoch %d here", s.act.epoch)
	}
	var err error
	for client := range s.connectedMembers() {
		if req.GetDisconnect() || isWarm(req.GetWarm(), client) {
			return nil
		}
		err = wire.Errorf(wire.Code_CLIENT_CANNOT_REACH, "no attached client is warm at the target")
	}
	return err
}

func isWarm(warm [][]byte, client string) bool {
	return slices.ContainsFunc(warm, func(w []byte) bool { return string(w) == client })
}

// awaitQuiescence waits until the running handlers have returned and their commands
// have results.
func (src *Source) awaitQuiescence(s *session, f *freeze) error {
	late := make(chan struct{})
	t := src.w.cfg.Clock.AfterFunc(handler.FreezeGrace, func() { close(late) })
	defer t.Stop()
	defer src.w.cfg.Clock.AfterFunc(interruptAfter, func() { f.interruptHandlers(s) }).Stop()
	select {
	case <-f.settled:
		return nil
	case <-late:
		s.mu.Lock()
		defer s.mu.Unlock()
		if s.running != nil {
			return wire.Errorf(
				wire.Code_OVERLOADED,
				"the handler of %q has not returned for %v",
				s.running.reqs[0].method,
				handler.FreezeGrace,
			)
		}
		return wire.Errorf(wire.Code_OVERLOADED, "the log has not answered for %v", handler.FreezeGrace)
	case <-src.w.ctx.Done():
		return wire.Errorf(wire.Code_SHUTTING_DOWN, "the node is shutting down")
	}
}

// transferSession takes a snapshot of a frozen session's live state, encrypts it and sends it to the
// target. It returns the outcome of the target's pivot. If the pivot is refused because the session has changed since
// the snapshot, it tries again, up to capturesMax times in all.
func (src *Source) transferSession(s *session, f *freeze, req *wire.SendSessionReq) (*wire.TransferResp, error) {
	m := req.GetMigration()
	for n := 1; ; n++ {
		state, err := src.captureConnectionState(s, f, m, n > 1)
		if err != nil {
			return nil, err
		}
		state.Live, state.HasLive = f.live.Data, f.live.Present
		sealed, _, err := migrate.Seal(src.w.cfg.Seals.Newest(), migrate.BindingOf(src.w.cfg.ClusterID(), m), state, src.w.cfg.Rand)
		if err != nil {
			return nil, err
		}
		resp, err := src.sendSnapshot(m, req.GetTargetAddr(), migrate.NewOutgoing(m.GetId(), uint32(n), f.warm, sealed))
		if err != nil || resp.GetCode() != wire.Code_CHANGE_MISMATCH || n == capturesMax {
			return resp, err
		}
	}
}

// captureConnectionState begins the snapshot of a frozen session. The snapshot names the log position of the session's
// last change, which the pivot must match. That position comes from the activation. If the activation is missing or out
// of date, or the boolean is true, a Claim command reads it from the log instead, without activating the session (H1).
func (src *Source) captureConnectionState(s *session, f *freeze, m *wire.Migration, anew bool) (*wire.ConnectionState, error) {
	cs := &wire.ConnectionState{
		Version: migrate.SnapshotVersion, ClusterId: src.w.cfg.ClusterID(), Migration: m.GetId(),
		Session: m.GetSession(), SourceEpoch: m.GetSourceEpoch(), Target: m.GetTarget().GetWorker(),
	}
	s.mu.Lock()
	known := s.act != nil && !s.stale && !anew
	if known {
		cs.Change = s.act.change
		for client, q := range s.members() {
			win := s.act.windows[client]
			cs.Cursors = append(cs.Cursors, &wire.Cursor{Client: []byte(client), Answered: win.last, PushSent: q.att.sent})
		}
		cs.Connections = f.conns
		slices.SortFunc(cs.Cursors, func(a, b *wire.Cursor) int { return slices.Compare(a.GetClient(), b.GetClient()) })
	}
	s.mu.Unlock()
	if known {
		return cs, nil
	}
	res, err := src.w.proposeAndWait(src.w.ctx, &wire.Command{Kind: &wire.Command_Claim{Claim: &wire.Claim{
		Session: m.GetSession(), Epoch: m.GetSourceEpoch(), Owner: m.GetSource(),
	}}})
	if err != nil {
		return nil, err
	}
	if code := res[0].GetCode(); code != wire.Code_OK {
		return nil, wire.Errorf(code, "the session is not this node's any more")
	}
	cs.Change = res[0].GetRow().GetChange()
	return cs, nil
}

// connections describes the connection of each attached client (its security and measurements), sorted by client
// instance. s.mu is held.
func (s *session) connections() []*wire.Connection {
	list := make([]*wire.Connection, 0, len(s.queues))
	for client, q := range s.connectedMembers() {
		c := q.att.link.ConnectionInfo()
		c.Client = []byte(client)
		list = append(list, c)
	}
	slices.SortFunc(list, func(a, b *wire.Connection) int { return slices.Compare(a.GetClient(), b.GetClient()) })
	return list
}

// abortMove proposes an abort and acts on the results, which may show that the
// pivot won (H3). Until then the session stays frozen. It returns the
// migration, or nil if the node is stopping.
func (src *Source) abortMove(s *session, f *freeze, m *wire.Migration, why string) *wire.Migration {
	abort := &wire.Command{Kind: &wire.Command_Abort{Abort: &wire.AbortMigration{Migration: m.GetId(), Reason: why}}}
	return src.resumeOrDrop(s, f, m, abort)
}

// resumeOrDrop ends a freeze as the log decides. It proposes the optional abort command, followed by a Claim. If the
// Claim shows that this worker still owns the session, the session is served again; otherwise it is dropped. Without an
// abort command, the caller must know that no pivot can move the session any more. It returns the migration from the
// abort's result, or nil if the node is stopping.
func (src *Source) resumeOrDrop(s *session, f *freeze, m *wire.Migration, abort ...*wire.Command) *wire.Migration {
	ask := func() ([]*wire.Result, error) {
		claim := &wire.Claim{Session: m.GetSession(), Epoch: m.GetSourceEpoch(), Owner: m.GetSource()}
		return src.w.proposeAndWait(src.w.ctx, append(slices.Clip(abort), &wire.Command{Kind: &wire.Command_Claim{Claim: claim}})...)
	}
	for {
		res, err := ask()
		for wire.CodeOf(err) == wire.Code_OVERLOADED && env.Sleep(src.w.ctx, src.w.cfg.Clock, overloadRetry) == nil {
			res, err = ask()
		}
		if err != nil {
			s.abandonMove()
			return nil
		}
		claim := res[len(abort)]
		if claim.GetCode() != wire.Code_OK {
			s.finishMove()
			return res[0].GetMigration()
		}
		src.w.live.Unfreeze(m, f.live)
		if s.unfreeze(m, f, claim) {
			// Events about the session were ignored during the freeze, so check now whether
			// its epoch has ended.
			src.w.deactivateIfEpochOver(s.id)
			return res[0].GetMigration()
		}
	}
}

// abortReason returns the reason that the source records in its abort.
func abortReason(out *wire.TransferResp, err error) string {
	if err == nil {
		return "the target could not take the session: " + out.GetCode().Label()
	}
	return "the source gave up: " + handler.TruncateText(err.Error())
}

// finishMove drops the session at the source after the pivot.
func (s *session) finishMove() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.freeze = nil
	s.deactivate(wire.Code_MOVED, "the session has moved")
	s.resumeWork()
}

// abandonMove drops a frozen session because the node is shutting down before it knows the outcome of the move.
func (s *session) abandonMove() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.freeze = nil
	s.deactivate(wire.Code_SHUTTING_DOWN, shutdownMessage)
	s.resumeWork()
}

// unfreeze serves a session again after its move has failed. The result is that of a Claim command, which has confirmed
// this owner. unfreeze reports false, and does nothing, if an Attach was committed after that Claim. The caller must
// then propose another Claim.
func (s *session) unfreeze(m *wire.Migration, f *freeze, claim *wire.Result) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if claim.GetPosition() < f.last {
		return false
	}
	s.freeze = nil
	for _, q := range s.queues {
		// Forget an outstanding request for an acknowledgement, so that it can be sent
		// again: the client's response went to the target, or was lost.
		q.ackWanted = q.ackWanted && q.acking
		_ = q.att.link.Send(&wire.ServerFrame{Kind: &wire.ServerFrame_Unfrozen{Unfrozen: &wire.Unfrozen{Migration: m.GetId()}}})
	}
	switch {
	case s.isBusy() && f.last == 0, s.act != nil && claim.GetPosition() < s.act.last:
		// The freeze was aborted while a handler was running or a command was in
		// flight. Its result belongs to the present activation, and this claim may
		// be older even if its result arrives later: claim again afterwards.
		s.stale = s.act != nil
	case s.act == nil && len(claim.GetRow().GetAttachments()) == 0:
	case s.needsReplica(claim): // the actor claims again, because it can wait for the replica
		s.stale = s.act != nil
		s.ops = append(s.ops, activateOp(store.Summary{Epoch: m.GetSourceEpoch(), Owner: m.GetSource()}))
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
