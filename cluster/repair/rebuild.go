package repair

import (
	"context"
	"errors"
	"fmt"

	"github.com/hashicorp/raft"

	"github.com/baton-cluster/baton/cluster/group"
	"github.com/baton-cluster/baton/cluster/raftlog"
	"github.com/baton-cluster/baton/fsm"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/rpcnet/peer"
)

// rebuilder recomputes a node's damaged snapshot, by applying log entries to an older snapshot of another node, or to
// the empty state. It is the last resort when no other node has a snapshot that is new enough. Waiting for such a
// snapshot might never end: the other nodes apply no entries without a leader, and an election may need this node's
// vote.
//
// The entries come from this node's own log where possible, and otherwise from the other node's log. Without a leader,
// the other node does not know which of its entries are committed. So the result is accepted only if it has the state
// hash that is recorded for the damaged snapshot.
type rebuilder struct {
	fsm     *fsm.FSM
	snaps   raft.SnapshotStore
	damaged raft.SnapshotMeta
	// last is the index of the last entry that was applied to the damaged snapshot's state. It may be lower than
	// damaged.Index, because some Raft entries never reach the state machine.
	last  uint64
	peers *peer.Peers
	log   raft.LogStore
	// first is the index of the oldest entry in this node's log. If the log is empty, or conflicts with the damaged
	// snapshot, first is damaged.Index+1, so that no entry is taken from the log.
	first uint64
}

func newRebuilder(f *fsm.FSM, snaps raft.SnapshotStore, log raft.LogStore, peers *peer.Peers) (*rebuilder, error) {
	r := &rebuilder{fsm: f, snaps: snaps, peers: peers, log: log}
	r.damaged, r.last = f.NewestSnapshot()
	fits, err := raftlog.FitsSnapshot(log, raftlog.Position{Index: r.damaged.Index, Term: r.damaged.Term})
	if err == nil && fits {
		r.first, err = log.FirstIndex()
	}
	if r.first == 0 {
		r.first = r.damaged.Index + 1
	}
	return r, err
}

// fromOwnLog rebuilds the snapshot without any other node, by applying this node's log to the empty state. It fails if
// the log does not begin with entry 1.
func (r *rebuilder) fromOwnLog() error {
	if r.first > 1 {
		return fmt.Errorf("it begins at entry %d", r.first)
	}
	return r.rebuild(nil, r.log.GetLog)
}

// fromNode rebuilds the snapshot by applying entries to the older snapshot of the node at addr, or to the empty state
// if that node has no snapshot. Entries that this node's log lacks are read from the other node's log.
func (r *rebuilder) fromNode(ctx context.Context, addr string) error {
	next := uint64(1)
	base, err := openRemoteSnapshot(ctx, r.peers, addr, 1)
	switch {
	case err == nil && base.meta.Index >= r.damaged.Index:
		return errors.New("its snapshot is not an older one")
	case err == nil:
		next = base.meta.Index + 1
	case wire.CodeOf(err) != wire.Code_RETRY:
		return err
	}
	remote := &remoteLog{ctx: ctx, peers: r.peers, addr: addr}
	// The snapshot may be large. Before fetching it, check that the other node has the first and the last of the
	// entries that this node's log lacks.
	if last := min(r.first-1, r.last); next <= last {
		for _, index := range []uint64{last, next} {
			if err := remote.read(index, new(raft.Log)); err != nil {
				return fmt.Errorf("entry %d: %w", index, err)
			}
		}
	}
	return r.rebuild(base, func(index uint64, out *raft.Log) error {
		if index >= r.first && r.log.GetLog(index, out) == nil {
			return nil
		}
		return remote.read(index, out)
	})
}

// rebuild applies entries to the snapshot base, or to the empty state if base is nil, up to the index of the damaged
// snapshot. It stores the result as this node's snapshot. It fails with fsm.ErrOtherState if the result has another
// state hash than the damaged snapshot had.
func (r *rebuilder) rebuild(base *remoteSnapshot, entries fsm.EntryReader) (err error) {
	var next *fsm.Replacement
	if base == nil {
		next, err = r.fsm.EmptyReplacement()
	} else {
		next, err = r.fsm.ReceiveReplacement(base, base.meta.Index)
	}
	if err != nil {
		return err
	}
	defer next.Close()
	if err := next.InstallAtSnapshot(group.AsApplied(entries)); err != nil {
		return err
	}
	sink, err := raftlog.CreateSnapshot(r.snaps, &r.damaged)
	if err != nil {
		return err
	}
	return r.fsm.WriteSnapshotTo(sink)
}
