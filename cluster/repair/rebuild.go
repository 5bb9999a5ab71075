package repair

import (
	"context"
	"errors"
	"fmt"

	"github.com/hashicorp/raft"

	"github.com/baton-cluster/baton/cluster/group"
	"github.com/baton-cluster/baton/fsm"
	"github.com/baton-cluster/baton/internal/net/peer"
	"github.com/baton-cluster/baton/internal/raft/raftlog"
	"github.com/baton-cluster/baton/internal/wire"
)

// rebuilder computes the state of a node's damaged snapshot anew, from an older state and the entries in between. It is
// for the case that no other node has a snapshot as new. Those nodes apply no entry without a leader, and the election
// may need this node.
//
// The entries come from the node's own log, and those that it has trimmed from the other node's log. That node does not
// know which of its entries are committed, so the result counts only if it has the hash of the damaged snapshot.
type rebuilder struct {
	fsm     *fsm.FSM
	snaps   raft.SnapshotStore
	damaged raft.SnapshotMeta
	last    uint64 // the last entry that has changed the state of that snapshot
	peers   *peer.Peers
	log     raft.LogStore
	first   uint64 // the first entry that log can supply; beyond the snapshot if there is none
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

// fromOwnLog needs no other node, but a log that was never trimmed.
func (r *rebuilder) fromOwnLog() error {
	if r.first > 1 {
		return fmt.Errorf("it begins at entry %d", r.first)
	}
	return r.rebuild(nil, r.log.GetLog)
}

// fromNode begins with the snapshot of the node at addr, or with the empty state if that node has none.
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
	// The snapshot may be large, so it is fetched only if the node has both ends of what this log lacks.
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

// rebuild applies entries to base, or to the empty state if base is nil, and writes the snapshot.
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
