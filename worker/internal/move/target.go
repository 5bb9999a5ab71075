package move

import (
	"cmp"
	"context"
	"sync"

	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

// Target receives a worker's sessions from other nodes (ARCHITECTURE.md, "Life of a move", steps 3, 4 and 6 to 8).
type Target struct {
	cfg      Config
	ctx      context.Context // ends when the worker stops
	arriving arrivalBudget

	mu       sync.RWMutex              // guards incoming
	incoming map[incomingKey]*incoming // migrations to this node
}

// NewTarget returns a Target that works until ctx ends.
func NewTarget(ctx context.Context, cfg Config) *Target {
	return &Target{cfg: cfg, ctx: ctx, incoming: make(map[incomingKey]*incoming)}
}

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
	// closed is set when the move is over at this node, and no more frames are buffered. If the session's actor has
	// taken the clients, activated is set too.
	closed    bool
	activated bool
	warm      map[string]*warmClient // the clients that have already connected here, by instance
	changed   chan struct{}          // closed and replaced when warm or closed changes
	arrival   *arrival
	// pivots counts the complete snapshots whose pivot this node has not finished handling. While it is not zero, a
	// committed pivot in the local replica must not end the move here, because the session is about to be activated.
	pivots int
	// parts is set for a migration that moves many sessions together. It has one entry for each session, by id, which
	// holds that session's connected clients. These entries are not in Target.incoming.
	parts map[string]*incoming
}

func newIncoming(m *wire.Migration) *incoming {
	return &incoming{m: m, warm: make(map[string]*warmClient), changed: make(chan struct{})}
}

// nextChange returns a channel that is closed when a client connects or leaves, or when the move ends at this node.
func (in *incoming) nextChange() <-chan struct{} {
	in.mu.Lock()
	defer in.mu.Unlock()
	return in.changed
}

// announceChange closes the channel that nextChange has returned. in.mu is held.
func (in *incoming) announceChange() {
	close(in.changed)
	in.changed = make(chan struct{})
}

// Prepare makes this node expect a session that moves here, so that it accepts the session's clients and snapshot
// ("Life of a move", step 3).
func (t *Target) Prepare(req *wire.PrepareReq) error {
	m := req.GetMigration()
	if !t.cfg.isSelf(m.GetTarget()) {
		return wire.Errorf(wire.Code_TARGET_STALE, "this is not the incarnation that the migration names")
	}
	if !t.cfg.Available() {
		return wire.Errorf(wire.Code_UNAVAILABLE, "the target cannot serve now")
	}
	in := t.registerIncoming(m, req.SourceCell)
	if m.IsBatch() {
		in.addParts(req, t.cfg.ClusterID())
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
		t.cfg.Spawn(foreignMove{t, in, *sourceCell}.watch)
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
	if m.GetPhase() != wire.Phase_PHASE_BEGUN || !proto.Equal(m.GetTarget(), t.cfg.Self()) {
		return nil
	}
	return t.registerIncoming(m, nil)
}

// localMigration returns the migration with the given id from the local replica, or nil. If a session id is given, the
// migration must be for that session, because a request may carry the id of another cell's migration.
func (t *Target) localMigration(id uint64, session string) (m *wire.Migration) {
	t.cfg.View(func(st *state.Reader) { m = st.Migration(id) })
	if session != "" && session != m.GetSession() {
		return nil
	}
	return m
}

func (in *incoming) isClosed() bool {
	in.mu.Lock()
	defer in.mu.Unlock()
	return in.closed
}

func (t *Target) removeIncoming(in *incoming) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.incoming[in.key] == in {
		delete(t.incoming, in.key)
	}
}

// rejectIncoming ends a move at this target without activating the session, and sends the clients that have already
// connected back to the source.
func (t *Target) rejectIncoming(in *incoming, code wire.Code) {
	in.mu.Lock()
	if !in.closed {
		in.closed = true
		t.releaseArrivalBytes(in)
		for _, c := range in.warm {
			_ = c.Send(
				&wire.ServerFrame{Kind: &wire.ServerFrame_Bounced{Bounced: &wire.Bounced{Migration: in.m.GetId(), Code: code}}},
			)
			c.Bye(wire.Code_MIGRATION_ENDED, "the move was aborted: continue at the source")
		}
		in.announceChange()
	}
	parts := in.parts
	in.mu.Unlock()
	for _, part := range parts {
		t.rejectIncoming(part, code)
	}
	t.removeIncoming(in)
}

// RejectAll gives up all moves to this node, because its incarnation is over. Their clients get the given code.
func (t *Target) RejectAll(code wire.Code) {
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

// CheckMigration gives up a move to this node if the local replica shows that the move is over. Call it for each event
// of a migration.
func (t *Target) CheckMigration(id uint64) { t.rejectIfMigrationEnded(incomingKey{id: id}) }

// CheckAllMigrations is CheckMigration for all moves to this node. Call it after the replica has skipped events.
func (t *Target) CheckAllMigrations() {
	for _, in := range t.allIncoming() {
		t.rejectIfMigrationEnded(in.key)
	}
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
	t.cfg.View(func(st *state.Reader) {
		m = st.Migration(id)
		past = st.Index() >= id>>state.PositionBits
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

// Pending counts what a Target holds for the moves that it expects.
type Pending struct {
	Moves         int
	WarmClients   int // without those of batches
	Pivots        int // complete snapshots whose pivot has no outcome yet
	SnapshotBytes int64
}

// Pending returns what the target holds now. All counts are zero once its moves have ended.
func (t *Target) Pending() Pending {
	p := Pending{SnapshotBytes: t.arriving.used.Load()}
	for _, in := range t.allIncoming() {
		in.mu.Lock()
		p.Moves++
		p.WarmClients += len(in.warm)
		p.Pivots += in.pivots
		in.mu.Unlock()
	}
	return p
}
