package move

import (
	"context"
	"sync/atomic"

	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/migrate"
)

// The target's side of a transfer ("Life of a move", step 6): it collects the snapshot's chunks, and unseals it.

// arrivingBytesMax bounds the bytes of all snapshots that a node is receiving:
// eight of the largest size, thousands of the usual size. Unsealing a snapshot
// briefly doubles its memory.
const arrivingBytesMax = 8 * migrate.SealedBytesMax

// arrivalBudget counts the memory that this node has reserved for the snapshots of sessions that move here. The limit
// is arrivingBytesMax.
type arrivalBudget struct{ used atomic.Int64 }

func (r *arrivalBudget) reserve(n int64) bool {
	if r.used.Add(n) <= arrivingBytesMax {
		return true
	}
	r.used.Add(-n)
	return false
}

func (r *arrivalBudget) release(n int64) { r.used.Add(-n) }

// arrival is the target's record of one snapshot (the encrypted live state of a moving session), from its first chunk
// until the outcome of the pivot. incoming.mu guards all fields but resp and err, which may be read once done is
// closed.
type arrival struct {
	capture uint32            // numbers the source's snapshots within one move
	bytes   int64             // bytes reserved for the snapshot in the node's arrivalBudget
	in      *migrate.Incoming // the chunks received so far; nil once the snapshot is complete
	done    chan struct{}     // closed after resp and err are set
	resp    *wire.TransferResp
	err     error
}

func (a *arrival) hasOutcome() bool {
	select {
	case <-a.done:
		return true
	default:
		return false
	}
}

// Transfer receives the snapshot (the encrypted live state) of a session that moves here, or one chunk of the snapshot.
// The request that completes the snapshot commits the pivot, activates the session and returns the outcome. A retry of
// that request returns the same outcome. A proposed pivot goes on even if ctx ends, because the log decides it.
func (t *Target) Transfer(ctx context.Context, req *wire.TransferReq) (*wire.TransferResp, error) {
	in := t.findOrRegisterIncoming(req.GetMigration(), req.GetSession())
	if in == nil {
		return t.respondToUnexpectedTransfer(req)
	}
	a, received, whole, err := t.receiveChunk(in, req)
	switch {
	case err == errMoveEnded:
		return t.respondToUnexpectedTransfer(req)
	case err != nil:
		return nil, err
	case a == nil:
		return &wire.TransferResp{Received: received}, nil
	case whole != nil:
		t.proposePivot(ctx, in, a, whole, req.GetWarm())
	}
	select {
	case <-a.done:
		return a.resp, a.err
	case <-ctx.Done():
		return nil, wire.Errorf(wire.Code_DEADLINE_EXCEEDED, "the pivot is not committed yet")
	case <-t.ctx.Done():
		return nil, wire.Errorf(wire.Code_SHUTTING_DOWN, "the node is shutting down")
	}
}

// errMoveEnded is returned when the move has ended at this target, with any
// outcome.
var errMoveEnded = wire.Errorf(wire.Code_MIGRATION_ENDED, "the move has ended at the target")

// respondToUnexpectedTransfer returns the response for a migration that this incarnation
// does not expect: it has been decided, or it names another target.
func (t *Target) respondToUnexpectedTransfer(req *wire.TransferReq) (*wire.TransferResp, error) {
	m := t.localMigration(req.GetMigration(), req.GetSession())
	switch m.GetPhase() {
	case wire.Phase_PHASE_PIVOTED, wire.Phase_PHASE_COMPLETED:
		return &wire.TransferResp{Migration: m}, nil
	case wire.Phase_PHASE_ABORTED, wire.Phase_PHASE_FAILED:
		return nil, wire.Errorf(wire.Code_MIGRATION_ENDED, "the migration is over: %s", m.GetWhy())
	case wire.Phase_PHASE_BEGUN:
		if proto.Equal(m.GetTarget(), t.cfg.Self()) {
			return nil, errMoveEnded
		}
		return nil, wire.Errorf(wire.Code_TARGET_STALE, "this is not the incarnation that the migration names: the target has restarted")
	}
	return nil, wire.Errorf(wire.Code_UNKNOWN_MIGRATION, "this node expects no such migration")
}

// receiveChunk stores a chunk of a snapshot, and returns the number of bytes received so far. The arrival is nil while
// chunks are missing. Otherwise the caller must wait for the arrival's outcome. Only the call that completes the
// snapshot also gets the snapshot itself, and that caller must propose the pivot.
func (t *Target) receiveChunk(in *incoming, req *wire.TransferReq) (a *arrival, received uint64, whole *migrate.Incoming, err error) {
	in.mu.Lock()
	defer in.mu.Unlock()
	if in.closed {
		return nil, 0, nil, errMoveEnded
	}
	if a, err = t.findOrCreateArrival(in, req); err != nil {
		return nil, 0, nil, err
	}
	if a.in == nil {
		// The snapshot is complete, so req is a retry: it waits for the pivot's outcome.
		return a, req.GetTotal(), nil, nil
	}
	received, complete, err := a.in.AddChunk(req)
	if err != nil || !complete {
		return nil, received, nil, err
	}
	whole, a.in = a.in, nil
	in.pivots++
	return a, received, whole, nil
}

// findOrCreateArrival returns the record of the snapshot to which a chunk belongs. For the first chunk of a snapshot it
// reserves memory and creates the record, which replaces that of an older snapshot. in.mu is held.
func (t *Target) findOrCreateArrival(in *incoming, req *wire.TransferReq) (*arrival, error) {
	old := in.arrival
	switch {
	case old == nil:
	case req.GetCapture() == old.capture:
		return old, nil
	case req.GetCapture() < old.capture, old.awaitsOutcome():
		return nil, wire.Errorf(wire.Code_RETRY, "another capture of the session is being taken")
	}
	t.releaseArrivalBytes(in)
	size := int64(min(req.GetTotal(), migrate.SealedBytesMax))
	if !t.arriving.reserve(size) {
		return nil, wire.Errorf(
			wire.Code_OVERLOADED,
			"%d bytes of snapshots arrive at this node already: send it again in a moment",
			arrivingBytesMax,
		)
	}
	arriving, err := migrate.NewIncoming(req)
	if err != nil {
		t.arriving.release(size)
		return nil, err
	}
	in.arrival = &arrival{capture: req.GetCapture(), bytes: size, in: arriving, done: make(chan struct{})}
	return in.arrival, nil
}

// releaseArrivalBytes frees the memory that is reserved for a move's snapshot. It does nothing while the snapshot's
// pivot is in flight, because finishArrival frees the memory then. in.mu is held.
func (t *Target) releaseArrivalBytes(in *incoming) {
	if a := in.arrival; a != nil && (a.in != nil || a.hasOutcome()) {
		t.arriving.release(a.bytes)
		a.bytes, a.in = 0, nil
	}
}

// finishArrival records the response to a complete snapshot, wakes the Transfer calls that wait for it, and frees the
// snapshot's memory. It then checks whether the log has ended the migration, because that check is skipped while a
// pivot is in flight.
func (t *Target) finishArrival(in *incoming, a *arrival, resp *wire.TransferResp, err error) {
	in.mu.Lock()
	a.resp, a.err = resp, err
	close(a.done)
	in.pivots--
	t.arriving.release(a.bytes)
	a.bytes = 0
	in.mu.Unlock()
	t.rejectIfMigrationEnded(in.key)
}

// hasPivotInFlight reports whether this node has a complete snapshot for the move, and has not finished handling the
// snapshot's pivot.
func (in *incoming) hasPivotInFlight() bool {
	in.mu.Lock()
	defer in.mu.Unlock()
	return in.pivots > 0
}

// unsealSnapshot verifies and decrypts a complete snapshot.
func (t *Target) unsealSnapshot(ctx context.Context, in *incoming, whole *migrate.Incoming) (*wire.ConnectionState, uint64, error) {
	sealed, err := whole.VerifiedSnapshot()
	if err != nil {
		return nil, 0, err
	}
	generation, err := migrate.SealedKeyGeneration(sealed)
	if err != nil {
		return nil, 0, err
	}
	key, err := t.awaitSealKey(ctx, generation)
	if err != nil {
		return nil, 0, err
	}
	state, digest, err := migrate.Unseal(key, migrate.BindingOf(t.cfg.ClusterID(), in.m), sealed)
	if err == nil {
		t.cfg.Logger.Debug("a snapshot has arrived", "session", state.GetSession(), "migration", state.GetMigration(),
			"bytes", len(sealed), "generation", generation, "connections", state.GetConnections())
	}
	return state, digest, err
}

// awaitSealKey returns the key with the given generation number, to decrypt a snapshot. If the generation is newer than
// all that this node has, it waits for the key until ctx ends. It fails with KEY_UNKNOWN then, and at once for an old
// key that has been deleted.
func (t *Target) awaitSealKey(ctx context.Context, generation uint64) (migrate.SealKey, error) {
	for {
		changed := t.cfg.Changed()
		if key, ok := t.cfg.Seals.SealKeyOf(generation); ok {
			return key, nil
		}
		newest := t.cfg.Seals.Newest().Generation
		if generation <= newest {
			return migrate.SealKey{}, wire.Errorf(
				wire.Code_KEY_UNKNOWN,
				"the snapshot was sealed with generation %d of the key ring, which this node has no longer: the newest is %d",
				generation,
				newest,
			)
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return migrate.SealKey{}, wire.Errorf(wire.Code_KEY_UNKNOWN,
				"the snapshot was sealed with generation %d of the key ring, which the target has not received in time", generation)
		case <-t.ctx.Done():
			return migrate.SealKey{}, wire.Errorf(wire.Code_SHUTTING_DOWN, "the node is shutting down")
		}
	}
}

// awaitsOutcome reports whether the snapshot is complete, and its pivot has no outcome yet.
func (a *arrival) awaitsOutcome() bool { return a.in == nil && !a.hasOutcome() }
