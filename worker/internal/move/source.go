package move

import (
	"context"
	"slices"
	"time"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/migrate"
	"github.com/baton-cluster/baton/store/state"
	"github.com/baton-cluster/baton/worker/handler"
	"github.com/baton-cluster/baton/worker/internal/live"
)

// Source moves a worker's sessions to other nodes (ARCHITECTURE.md, "Life of a move", steps 4 to 7, and rules H1 to H3).
// It has no state and no lock: each move is one goroutine, which owns the freezes of its sessions.
type Source struct {
	cfg Config
	ctx context.Context // ends when the worker stops
}

// NewSource returns a Source that works until ctx ends.
func NewSource(ctx context.Context, cfg Config) *Source { return &Source{cfg: cfg, ctx: ctx} }

// capturesMax is how many snapshots the source sends in one move. It takes another snapshot if the log refuses the
// pivot because the session has changed since the last one.
const capturesMax = 2

// interruptAfter is how long a move waits for a handler that runs in an app before it interrupts the handler. The
// request is then left to the next owner.
const interruptAfter = time.Second

// overloadRetry is the delay before the commands that end a freeze are proposed again after OVERLOADED.
const overloadRetry = 50 * time.Millisecond

// departure is the source's state of one session that moves away.
type departure struct {
	m      *wire.Migration // in a batch, narrowed to this session by migrate.PartOf
	frozen Frozen          // nil until the session is frozen
	warm   [][]byte        // the attached clients that have a stream to the target
	live   live.State
}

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
	return src.cfg.Actors.Invite(m.GetSession(), &wire.Pivot{Migration: m.GetId(), Target: target, Token: token, Epoch: m.GetSourceEpoch()})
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
	src.cfg.Spawn(func() {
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
	resumeRoom, err := src.cfg.SuspendRoom(ctx, m.GetSession())
	if err != nil {
		return nil, err
	}
	defer resumeRoom()
	resp := &wire.SendSessionResp{Connections: src.cfg.Actors.Connections(m.GetSession())}
	d, err := src.freezeSession(req)
	if err != nil {
		return nil, err
	}
	began := src.cfg.Clock.Now()
	// Wait for the commands in flight, and send the snapshot. Unless the target reports the pivot, the log must decide.
	var out *wire.TransferResp
	if err = src.quiesce(d); err == nil {
		resp.FreezeUs = uint64((src.cfg.Clock.Now() - began).Microseconds())
		out, err = src.transferSession(d, resp.Connections, req.GetTargetAddr())
	}
	if err == nil && out.GetCode() == wire.Code_OK {
		d.frozen.HandOver()
		resp.Migration, resp.CommitUs = out.GetMigration(), out.GetCommitUs()
	} else {
		resp.Migration = src.abortMove(d, abortReason(out, err))
	}
	resp.PauseUs = uint64((src.cfg.Clock.Now() - began).Microseconds())
	resp.TransferUs = resp.PauseUs - resp.FreezeUs
	switch {
	case hasPivoted(resp.GetMigration()):
		return resp, nil
	case err == nil:
		err = wire.Errorf(out.GetCode(), "the target could not take the session")
	}
	return nil, err
}

// quiesce waits until a frozen session has nothing under way, and then takes its live state from the application.
func (src *Source) quiesce(d *departure) (err error) {
	if err := src.awaitQuiescence(d.frozen); err != nil {
		return err
	}
	d.live, err = src.cfg.Live.Freeze(d.m)
	return err
}

// awaitMigrationBegun waits until the local replica shows the migration, and fails if the migration has ended already.
// The source may freeze only after that, because only then will its replica show how the migration ends (H3).
func (src *Source) awaitMigrationBegun(ctx context.Context, m *wire.Migration) error {
	for {
		changed := src.cfg.Changed()
		var seen *wire.Migration
		src.cfg.View(func(st *state.Reader) { seen = st.Migration(m.GetId()) })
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
		case <-src.ctx.Done():
			return wire.Errorf(wire.Code_SHUTTING_DOWN, "the node is shutting down")
		}
	}
}

// freezeSession stops serving a session for a move, and tells its clients to send further requests to the target.
// Handlers and commands may still be under way when it returns; see awaitQuiescence.
func (src *Source) freezeSession(req *wire.SendSessionReq) (*departure, error) {
	m := req.GetMigration()
	if err := src.checkIsSource(m); err != nil {
		return nil, err
	}
	frozen, warm, err := src.cfg.Actors.Freeze(m, req.GetWarm(), func(session Status) error { return checkCanFreeze(session, req) })
	if err != nil {
		return nil, err
	}
	return &departure{m: m, frozen: frozen, warm: warm}, nil
}

// checkCanFreeze returns an error if a session must not be frozen for a move of its own. A session with connected
// clients needs one that has reached the target, unless the request allows to disconnect all.
func checkCanFreeze(session Status, req *wire.SendSessionReq) error {
	follows := func(client string) bool { return isWarm(req.GetWarm(), client) }
	switch {
	case session.FrozenFor != 0:
		return wire.Errorf(wire.Code_FROZEN, "the session is frozen for migration %d", session.FrozenFor)
	case session.Epoch != 0 && session.Epoch != req.GetMigration().GetSourceEpoch():
		return wire.Errorf(wire.Code_STALE_EPOCH, "the session is at epoch %d here", session.Epoch)
	case len(session.Connected) > 0 && !req.GetDisconnect() && !slices.ContainsFunc(session.Connected, follows):
		return wire.Errorf(wire.Code_CLIENT_CANNOT_REACH, "no attached client is warm at the target")
	}
	return nil
}

func (src *Source) checkIsSource(m *wire.Migration) error {
	if !src.cfg.isSelf(m.GetSource()) {
		return wire.Errorf(wire.Code_SOURCE_STALE, "this is not the incarnation that the migration names")
	}
	return nil
}

func isWarm(warm [][]byte, client string) bool {
	return slices.ContainsFunc(warm, func(w []byte) bool { return string(w) == client })
}

// awaitQuiescence waits until the running handlers have returned and their commands
// have results.
func (src *Source) awaitQuiescence(frozen Frozen) error {
	late := make(chan struct{})
	t := src.cfg.Clock.AfterFunc(handler.FreezeGrace, func() { close(late) })
	defer t.Stop()
	defer src.cfg.Clock.AfterFunc(interruptAfter, frozen.InterruptHandler).Stop()
	select {
	case <-frozen.Quiescent():
		return nil
	case <-late:
		if method, runs := frozen.RunningMethod(); runs {
			return wire.Errorf(wire.Code_OVERLOADED, "the handler of %q has not returned for %v", method, handler.FreezeGrace)
		}
		return wire.Errorf(wire.Code_OVERLOADED, "the log has not answered for %v", handler.FreezeGrace)
	case <-src.ctx.Done():
		return wire.Errorf(wire.Code_SHUTTING_DOWN, "the node is shutting down")
	}
}

// transferSession takes a snapshot of a frozen session's live state, encrypts it and sends it to the
// target. It returns the outcome of the target's pivot. If the pivot is refused because the session has changed since
// the snapshot, it tries again, up to capturesMax times in all.
func (src *Source) transferSession(d *departure, conns []*wire.Connection, addr string) (*wire.TransferResp, error) {
	m := d.m
	for n := 1; ; n++ {
		state, err := src.captureConnectionState(d, conns, n > 1)
		if err != nil {
			return nil, err
		}
		state.Live, state.HasLive = d.live.Data, d.live.Present
		sealed, _, err := migrate.Seal(src.cfg.Seals.Newest(), migrate.BindingOf(src.cfg.ClusterID(), m), state, src.cfg.Rand)
		if err != nil {
			return nil, err
		}
		resp, err := src.sendSnapshot(m, addr, migrate.NewOutgoing(m.GetId(), uint32(n), d.warm, sealed))
		if err != nil || resp.GetCode() != wire.Code_CHANGE_MISMATCH || n == capturesMax {
			return resp, err
		}
	}
}

// captureConnectionState begins the snapshot of a frozen session. The snapshot names the log position of the session's
// last change, which the pivot must match. That position comes from the activation. If the activation is missing or out
// of date, or the boolean is true, a Claim command reads it from the log instead, without activating the session (H1).
func (src *Source) captureConnectionState(d *departure, conns []*wire.Connection, anew bool) (*wire.ConnectionState, error) {
	m := d.m
	cs := &wire.ConnectionState{
		Version: migrate.SnapshotVersion, ClusterId: src.cfg.ClusterID(), Migration: m.GetId(),
		Session: m.GetSession(), SourceEpoch: m.GetSourceEpoch(), Target: m.GetTarget().GetWorker(),
	}
	if change, known := d.frozen.LastChange(); known && !anew {
		cs.Change = change
		cs.Cursors = d.frozen.Cursors()
		cs.Connections = conns
		return cs, nil
	}
	res, err := src.cfg.ProposeAndWait(src.ctx, &wire.Command{Kind: &wire.Command_Claim{Claim: &wire.Claim{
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

// abortMove proposes an abort and acts on the results, which may show that the
// pivot won (H3). Until then the session stays frozen. It returns the
// migration, or nil if the node is stopping.
func (src *Source) abortMove(d *departure, why string) *wire.Migration {
	abort := &wire.Command{Kind: &wire.Command_Abort{Abort: &wire.AbortMigration{Migration: d.m.GetId(), Reason: why}}}
	return src.resumeOrDrop(d, abort)
}

// resumeOrDrop ends a freeze as the log decides. It proposes the optional abort command, followed by a Claim. If the
// Claim shows that this worker still owns the session, the session is served again; otherwise it is dropped. Without an
// abort command, the caller must know that no pivot can move the session any more. It returns the migration from the
// abort's result, or nil if the node is stopping.
func (src *Source) resumeOrDrop(d *departure, abort ...*wire.Command) *wire.Migration {
	m := d.m
	ask := func() ([]*wire.Result, error) {
		claim := &wire.Claim{Session: m.GetSession(), Epoch: m.GetSourceEpoch(), Owner: m.GetSource()}
		return src.cfg.ProposeAndWait(src.ctx, append(slices.Clip(abort), &wire.Command{Kind: &wire.Command_Claim{Claim: claim}})...)
	}
	for {
		res, err := ask()
		for wire.CodeOf(err) == wire.Code_OVERLOADED && env.Sleep(src.ctx, src.cfg.Clock, overloadRetry) == nil {
			res, err = ask()
		}
		if err != nil {
			d.frozen.Abandon()
			return nil
		}
		claim := res[len(abort)]
		if claim.GetCode() != wire.Code_OK {
			d.frozen.HandOver()
			return res[0].GetMigration()
		}
		src.cfg.Live.Unfreeze(m, d.live)
		if d.frozen.Resume(claim) {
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
