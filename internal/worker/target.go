package worker

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/migrate"
	"github.com/baton-cluster/baton/store"
)

// Target is the part of a Worker that receives sessions from other nodes
// (ARCHITECTURE.md, "Life of a move", steps 3, 4 and 6 to 8).
type Target struct {
	w        *Worker
	arriving arrivalBudget

	mu       sync.RWMutex              // guards incoming
	incoming map[incomingKey]*incoming // migrations to this node
}

// Target returns the part of the worker that receives sessions from other nodes.
func (w *Worker) Target() *Target { return &w.target }

const (
	// parkedMax and parkedBytesMax bound the frames that the target buffers for one client until the pivot. They allow
	// for all requests that the client library can have outstanding (32 writes, 512 queries), plus a margin.
	parkedMax      = 1024
	parkedBytesMax = 4 << 20
)

// incomingKey identifies a move to this node. Migration ids are unique only within a cell, so a move from another cell
// also has its session's id in the key.
type incomingKey struct {
	id      uint64
	session string
}

// incoming is the target's state of a move to this node whose outcome is not known yet. It holds the clients that have
// already connected, and the arriving snapshot.
type incoming struct {
	m          *wire.Migration
	key        incomingKey
	sourceCell *uint32 // nil if the source is in this cell

	mu sync.Mutex
	// closed is set when the move is over at this node, and no more frames are buffered. The field session is then the
	// session that the pivot has activated, or nil if the move failed.
	closed  bool
	session *session
	warm    map[string]*warmClient // the clients that have already connected here, by instance
	changed *broadcast
	arrival *arrival
	// pivots counts the complete snapshots whose pivot this node has not finished handling. While it is not zero, a
	// committed pivot in the local replica must not end the move here, because the session is about to be activated.
	pivots int
	// parts is set for a migration that moves many sessions together. It has one entry for each session, by id, which
	// holds that session's connected clients. These entries are not in Target.incoming.
	parts map[string]*incoming
}

func newIncoming(m *wire.Migration) *incoming {
	return &incoming{m: m, warm: make(map[string]*warmClient), changed: newBroadcast()}
}

// warmClient is a client's stream to the target of a move, opened while the source still serves. The frames that the
// client sends on it are buffered until the pivot.
type warmClient struct {
	att    *attachment
	parked []*wire.ClientFrame
	bytes  int
}

// Prepare makes this node expect a session that moves here, so that it accepts the session's clients and snapshot
// ("Life of a move", step 3).
func (t *Target) Prepare(req *wire.PrepareReq) error {
	m := req.GetMigration()
	if m.GetTarget().GetWorker() != t.w.cfg.ID || m.GetTarget().GetIncarnation() != t.w.Incarnation() {
		return wire.Errorf(wire.Code_TARGET_STALE, "this is not the incarnation that the migration names")
	}
	if t.w.closed.Load() || t.w.Stalled() {
		return wire.Errorf(wire.Code_UNAVAILABLE, "the target cannot serve now")
	}
	in := t.registerIncoming(m, req.SourceCell)
	if m.IsBatch() {
		in.addParts(req, t.w.cfg.ClusterID())
	}
	if in.isClosed() {
		return wire.Errorf(wire.Code_MIGRATION_ENDED, "the migration is over")
	}
	return nil
}

// registerIncoming adds a migration to the table of incoming migrations, unless
// it is there already, and returns its entry.
func (t *Target) registerIncoming(m *wire.Migration, sourceCell *uint32) *incoming {
	key := incomingKey{id: m.GetId()}
	if sourceCell != nil {
		key.session = m.GetSession()
	}
	t.mu.Lock()
	in := t.incoming[key]
	isNew := in == nil
	if isNew {
		in = newIncoming(m)
		in.key, in.sourceCell = key, sourceCell
		t.incoming[key] = in
	}
	t.mu.Unlock()
	if isNew && sourceCell != nil {
		t.w.spawn(foreignMove{t, in, *sourceCell}.watch)
	}
	// The migration's end may have been applied already, and then no event would
	// remove it.
	t.rejectIfMigrationEnded(key)
	return in
}

// findOrRegisterIncoming returns the state of a pending move to this incarnation, or nil if there is none. If the
// director has not announced the move yet, it creates the state from the local replica. An empty session id matches any
// session.
func (t *Target) findOrRegisterIncoming(id uint64, session string) *incoming {
	t.mu.RLock()
	in := cmp.Or(t.incoming[incomingKey{id, session}], t.incoming[incomingKey{id: id}])
	t.mu.RUnlock()
	if in != nil && (session == "" || session == in.m.GetSession()) {
		return in
	}
	m := t.localMigration(id, session)
	if m.GetPhase() != wire.Phase_PHASE_BEGUN || !proto.Equal(m.GetTarget(), t.w.selfAsOwner()) {
		return nil
	}
	return t.registerIncoming(m, nil)
}

// localMigration returns the migration with the given id from the local replica, or nil. If a session id is given, the
// migration must be for that session, because a request may carry the id of another cell's migration.
func (t *Target) localMigration(id uint64, session string) (m *wire.Migration) {
	t.w.cfg.View(func(st *store.Reader) { m = st.Migration(id) })
	if session != "" && session != m.GetSession() {
		return nil
	}
	return m
}

// serveWarmClient serves a client that has connected to the target of a move with the move's token, until its stream
// ends. The client's frames are buffered until the pivot, and then go to the session. The token can be used again until
// the pivot.
func (t *Target) serveWarmClient(link Link, f *wire.AttachReq) {
	if err := checkIDs(f.GetSession(), f.GetInstance()); err != nil {
		endWithError(link, err)
		return
	}
	if f.GetRelay() && f.GetRelayTo() != "" && f.GetRelayTo() != t.w.cfg.ID {
		t.w.relays.relayAttach(link, f, t.w.nodeInfo(f.GetRelayTo()))
		return
	}
	in, err := t.checkMigrationToken(f)
	if err != nil {
		endWithError(link, err)
		return
	}
	if checkMayCall(f.GetGrant()) != nil {
		// All members get the same token, so it does not prove which of them this is.
		link.Bye(wire.Code_NOT_AUTHORISED, "a client follows a move with the pass of its latest attachment")
		return
	}
	if link.AwaitHandshake() != nil {
		// A 0-RTT request may be a replay, which does not prove that the client can
		// reach this node. So the client must not count as warm.
		return
	}
	f.Listen = false
	c := &warmClient{att: newAttachmentFromRequest(link, f)}
	if !in.addWarmClient(c) {
		link.Bye(wire.Code_MIGRATION_ENDED, "the move is over: attach with the session's secret")
		return
	}
	for {
		frame, err := link.Recv()
		if err != nil {
			break
		}
		if !in.handleFrame(c, frame) {
			break
		}
	}
	if in.removeWarmClient(c) {
		t.w.detachClient(c.att, f.GetSession())
	}
}

func (t *Target) checkMigrationToken(f *wire.AttachReq) (*incoming, error) {
	in := cmp.Or(t.findOrRegisterIncoming(f.GetMigration(), f.GetSession()), t.findOrRegisterIncoming(f.GetMigration(), ""))
	var m *wire.Migration
	var now uint64
	t.w.cfg.View(func(st *store.Reader) {
		m = st.Migration(f.GetMigration())
		now = st.TimeUS()
	})
	if in != nil && in.sourceCell != nil {
		m, now = in.m, 0 // its deadline refers to another log
	} else if m == nil && in != nil {
		m = in.m // the local replica lags, so use the migration that the director sent
	}
	if part := in.findPart(f.GetSession()); part != nil {
		in, m = part, part.withPhaseOf(m)
	}
	var tok migrate.Token
	copy(tok[:], f.GetToken())
	if len(f.GetToken()) != len(tok) {
		return nil, wire.Errorf(wire.Code_TOKEN_UNKNOWN, "a token has %d bytes", len(tok))
	}
	// A client that has seen a later epoch than the migration's holds the token
	// of an earlier migration.
	err := migrate.CheckToken(tok, migrate.Binding{
		ClusterID: t.w.cfg.ClusterID(), Session: f.GetSession(), SourceEpoch: max(f.GetEpoch(), m.GetSourceEpoch()),
		Source: m.GetSource(), Target: t.w.selfAsOwner(),
	}, m, now)
	if err != nil {
		return nil, err
	}
	if in == nil {
		return nil, wire.Errorf(wire.Code_TOKEN_UNKNOWN, "no migration under way has this token; attach with the session's secret")
	}
	return in, nil
}

// addWarmClient registers a client that has connected ahead of the pivot, and confirms that with a Warm frame. It
// reports false if the move has ended or already has too many such clients.
func (in *incoming) addWarmClient(c *warmClient) bool {
	in.mu.Lock()
	defer in.mu.Unlock()
	ofUser := 0 // one user may hold many passes, so limit each user to half of the warm clients
	for _, other := range in.warm {
		if other.att.grant.GetIdentity() == c.att.grant.GetIdentity() {
			ofUser++
		}
	}
	if in.closed || ofUser >= wire.ClientWindowsMax || len(in.warm) >= 2*wire.ClientWindowsMax {
		return false
	}
	if old := in.warm[c.att.name]; old != nil {
		old.att.link.Bye(wire.Code_RETRY, "the client warmed another stream")
	}
	in.warm[c.att.name] = c
	_ = c.att.link.Send(&wire.ServerFrame{Kind: &wire.ServerFrame_Warm{Warm: &wire.Warm{Migration: in.m.GetId()}}})
	in.changed.wakeAll()
	return true
}

// handleFrame buffers a client's frame until the pivot, or passes it to the session once that is active here. It
// reports whether the stream continues.
func (in *incoming) handleFrame(c *warmClient, f *wire.ClientFrame) bool {
	in.mu.Lock()
	if !in.closed {
		defer in.mu.Unlock()
		c.bytes += proto.Size(f)
		if len(c.parked) >= parkedMax || c.bytes > parkedBytesMax {
			c.att.link.Bye(wire.Code_OVERLOADED, "too much was sent before the pivot")
			delete(in.warm, c.att.name)
			return false
		}
		c.parked = append(c.parked, f)
		return true
	}
	s := in.session
	in.mu.Unlock()
	return s != nil && s.handleFrame(c.att, f)
}

// removeWarmClient removes a client whose stream has ended. It reports whether the pivot
// has activated the session, so that the client must be detached.
func (in *incoming) removeWarmClient(c *warmClient) bool {
	in.mu.Lock()
	defer in.mu.Unlock()
	if in.warm[c.att.name] == c {
		delete(in.warm, c.att.name)
	}
	in.changed.wakeAll()
	return in.session != nil
}

// listWarmClients returns the ids of the client instances that have connected to this target, and reports whether they
// include all of the given ones.
func (in *incoming) listWarmClients(wanted [][]byte) (clients [][]byte, all bool) {
	in.mu.Lock()
	defer in.mu.Unlock()
	for _, c := range in.warm {
		clients = append(clients, c.att.client)
	}
	all = true
	for _, id := range wanted {
		all = all && in.warm[string(id)] != nil
	}
	return clients, all
}

// isAnyClientWarm reports whether any of the clients is still connected to this target.
func (in *incoming) isAnyClientWarm(clients [][]byte) bool {
	in.mu.Lock()
	defer in.mu.Unlock()
	return slices.ContainsFunc(clients, func(id []byte) bool { return in.warm[string(id)] != nil })
}

func (in *incoming) isClosed() bool {
	in.mu.Lock()
	defer in.mu.Unlock()
	return in.closed
}

// AwaitWarm waits for the invited clients of a move to connect to this target, and returns those that have. It returns
// when all have connected, when at least one has and the request's partial_after_us has passed, or when the move or ctx
// ends.
func (t *Target) AwaitWarm(ctx context.Context, req *wire.WarmReq) (*wire.WarmResp, error) {
	in := t.findOrRegisterIncoming(req.GetMigration(), req.GetSession())
	if in == nil {
		return nil, wire.Errorf(wire.Code_UNKNOWN_MIGRATION, "this node expects no such migration")
	}
	if in.m.IsBatch() {
		return t.awaitWarmBatch(ctx, in, req)
	}
	var late atomic.Bool
	if us := req.GetPartialAfterUs(); us > 0 {
		defer t.w.cfg.Clock.AfterFunc(time.Duration(us)*time.Microsecond, func() {
			late.Store(true)
			in.mu.Lock()
			defer in.mu.Unlock()
			in.changed.wakeAll()
		}).Stop()
	}
	for {
		changed := in.changed.nextWake()
		clients, all := in.listWarmClients(req.GetClients())
		if all || in.isClosed() || late.Load() && in.isAnyClientWarm(req.GetClients()) {
			return &wire.WarmResp{Clients: clients}, nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			clients, _ := in.listWarmClients(nil)
			return &wire.WarmResp{Clients: clients}, nil
		case <-t.w.ctx.Done():
			return nil, wire.Errorf(wire.Code_SHUTTING_DOWN, "the node is shutting down")
		}
	}
}

// carried describes what has arrived with a move besides the replicated state.
type carried struct {
	gap bool // the session's live state was lost in the move
}

// handlePivotResult acts on the log's answer to a pivot, and returns the response for the source. If the session has
// moved here, it activates the session. If the source must send a newer snapshot, the move goes on. Otherwise it gives
// the move up. s.mu is held.
func (in *incoming) handlePivotResult(s *session, res []*wire.Result, err error, with carried) *wire.TransferResp {
	if err != nil {
		return &wire.TransferResp{Code: wire.CodeOf(err)}
	}
	r := res[0]
	switch {
	case r.GetCode() == wire.Code_CHANGE_MISMATCH:
		// The source is still frozen and captures the state again.
	case r.GetCode() == wire.Code_HANDOFF_ENDED: // clients do not know this code
		s.w.target.rejectIncoming(in, wire.Code_MIGRATION_ENDED)
	case r.GetCode() != wire.Code_OK || r.GetRow() == nil:
		s.w.target.rejectIncoming(in, cmp.Or(r.GetCode(), wire.Code_RETRY))
	case s.freeze != nil, r.GetRow().GetOwner().GetIncarnation() != s.w.Incarnation():
		// Nothing is activated under a freeze for the next move (H1), nor for an
		// incarnation that is over.
		s.w.target.rejectIncoming(in, wire.Code_RETRY)
	default:
		in.activateSession(s, r, with)
		s.w.target.removeIncoming(in)
	}
	return &wire.TransferResp{Code: r.GetCode(), Migration: r.GetMigration()}
}

func (t *Target) removeIncoming(in *incoming) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.incoming[in.key] == in {
		delete(t.incoming, in.key)
	}
}

// activateSession builds the session's activation from the pivot's result, attaches the clients that have already
// connected here, and handles their buffered requests ("Life of a move", step 8). The actor calls it with s.mu held.
func (in *incoming) activateSession(s *session, res *wire.Result, with carried) {
	in.mu.Lock()
	defer in.mu.Unlock()
	if in.closed {
		return
	}
	in.closed, in.session = true, s
	defer in.changed.wakeAll()
	epoch := res.GetRow().GetEpoch()
	if s.act == nil || s.act.epoch < epoch {
		s.disconnectAllClients(wire.Code_RETRY, "the session was moved here again")
		s.rebuildActivation(res)
	}
	if s.act.epoch == epoch {
		s.attachWarmClients(in.warm, with.gap)
		s.detachClientsWithoutStream()
	}
	for client, c := range in.warm {
		if q := s.queues[client]; q == nil || q.att != c.att {
			c.att.link.Bye(wire.Code_RETRY, "the session has moved here without this client: attach with its secret")
			continue
		}
		for _, run := range s.dispatchParkedFrames(s.queues[client], c) {
			s.w.spawn(run)
		}
	}
	if len(s.act.numbers) == 0 {
		s.deactivateIfIdle()
	}
}

// attachWarmClients starts to serve the clients that connected here during a move, and that the pivot has attached. A
// client that has attached on another stream meanwhile keeps that stream. The boolean tells the clients that live state
// was lost. s.mu is held.
func (s *session) attachWarmClients(warm map[string]*warmClient, gap bool) {
	for client, number := range s.act.numbers {
		c := warm[client]
		if c == nil || s.queues[client] != nil {
			continue
		}
		s.addClient(c.att)
		if g := c.att.grant; !s.act.matchesGrant(client, g) || s.act.windows[client].tab != c.att.tab || !s.w.access.isGrantValid(s.id, g) {
			s.removeClient(client) // the client attaches again, and then gets the reason for the refusal
			continue
		}
		c.att.setNumber(s.act.epoch, number)
		s.sendAttached(c.att, true, gap)
		s.sendPushes(c.att)
	}
}

// dispatchParkedFrames dispatches, in order, the frames that the client sent before the
// pivot. It returns the queries among them, to be run without the mutex.
func (s *session) dispatchParkedFrames(q *queue, c *warmClient) (queries []func()) {
	for _, f := range c.parked {
		if rd := s.dispatchFrame(q, f); rd != nil {
			queries = append(queries, rd.runAndRespond)
		}
	}
	c.parked = nil
	return queries
}

// rejectIncoming ends a move at this target without activating the session, and sends the clients that have already
// connected back to the source.
func (t *Target) rejectIncoming(in *incoming, code wire.Code) {
	in.mu.Lock()
	if !in.closed {
		in.closed = true
		t.releaseArrivalBytes(in)
		for _, c := range in.warm {
			_ = c.att.link.Send(
				&wire.ServerFrame{Kind: &wire.ServerFrame_Bounced{Bounced: &wire.Bounced{Migration: in.m.GetId(), Code: code}}},
			)
			c.att.link.Bye(wire.Code_MIGRATION_ENDED, "the move was aborted: continue at the source")
		}
		in.changed.wakeAll()
	}
	parts := in.parts
	in.mu.Unlock()
	for _, part := range parts {
		t.rejectIncoming(part, code)
	}
	t.removeIncoming(in)
}

func (t *Target) rejectAllIncoming(code wire.Code) {
	for _, in := range t.allIncoming() {
		t.rejectIncoming(in, code)
	}
}

func (t *Target) allIncoming() []*incoming {
	t.mu.RLock()
	defer t.mu.RUnlock()
	all := make([]*incoming, 0, len(t.incoming))
	for _, in := range t.incoming {
		all = append(all, in)
	}
	return all
}

// rejectIfMigrationEnded gives up a move to this node if the local replica shows that the move is over, and sends its
// clients back to the source. A committed pivot counts too, unless this node is still handling that pivot. Otherwise a
// duplicate or late Prepare would leave this node expecting a finished move for ever.
func (t *Target) rejectIfMigrationEnded(key incomingKey) {
	t.mu.RLock()
	in, id := t.incoming[key], key.id
	t.mu.RUnlock()
	if in == nil || in.sourceCell != nil { // foreignMove.watch does this for a move from another cell
		return
	}
	var m *wire.Migration
	var past bool
	t.w.cfg.View(func(st *store.Reader) {
		m = st.Migration(id)
		past = st.Index() >= id>>store.PositionBits
	})
	switch m.GetPhase() {
	case wire.Phase_PHASE_ABORTED, wire.Phase_PHASE_FAILED:
		t.rejectIncoming(in, wire.Code_MIGRATION_ENDED)
	case wire.Phase_PHASE_PIVOTED, wire.Phase_PHASE_COMPLETED:
		if !in.hasPivotInFlight() {
			t.rejectIncoming(in, wire.Code_MIGRATION_ENDED)
		}
	case wire.Phase_PHASE_UNSPECIFIED:
		// If the state machine is past the migration's entry and has no record of it, the
		// migration has ended and its record was deleted.
		if past && !in.hasPivotInFlight() {
			t.rejectIncoming(in, wire.Code_MIGRATION_ENDED)
		}
	}
}
