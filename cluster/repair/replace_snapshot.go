package repair

import (
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/hashicorp/raft"

	"github.com/baton-cluster/baton/cluster/raftlog"
	"github.com/baton-cluster/baton/cluster/statedb"
	"github.com/baton-cluster/baton/fsm"
	"github.com/baton-cluster/baton/fsm/database"
	"github.com/baton-cluster/baton/rpcnet/peer"
)

// ReplaceSnapshot repairs the data directory of a stopped node whose newest snapshot is damaged. It fetches a snapshot
// that is at least as new from the first node in addrs that has one. If no node has, it recomputes the damaged snapshot
// from an older state and log entries. It returns a description of the data's source, such as a node's address.
//
// The node keeps its Raft log and its vote, and the damaged files stay until the new files are verified. If the log
// ends before the new snapshot or conflicts with it, the next start discards the log. The error wraps
// raftlog.ErrDamaged if the log or the vote is damaged too, so that the node must join as a new server.
func ReplaceSnapshot(
	ctx context.Context,
	disk raftlog.Disk,
	space database.DiskSpace,
	dir string,
	peers *peer.Peers,
	addrs []string,
) (from string, err error) {
	logs, stable, snaps, closer, err := disk.Open(dir)
	if err != nil {
		return "", err
	}
	defer closer.Close()
	f := fsm.New(nil)
	defer f.Close()
	term, _ := stable.GetUint64([]byte(raftlog.TermKey))
	listed, err := snaps.List()
	if err == nil {
		snaps, err = statedb.Open(f, disk, dir, database.Config{DiskSpace: space}, snaps, func() {})
	}
	if err == nil && (term == 0 || len(listed) == 0) {
		err = raftlog.DamagedFileError(dir, "its vote or its snapshot is missing")
	}
	if err != nil {
		return "", err
	}
	// Fetch a snapshot that is new enough.
	var errs []error
	for _, addr := range addrs {
		in, err := openRemoteSnapshot(ctx, peers, addr, listed[0].Index)
		if err == nil {
			// Raise the term to the snapshot's, as Raft does when it installs a snapshot.
			err = stable.SetUint64([]byte(raftlog.TermKey), max(term, in.meta.Term))
		}
		if err == nil {
			err = storeSnapshot(snaps, in.meta, in)
		}
		if err == nil {
			return addr, nil
		}
		errs = append(errs, fmt.Errorf("%s: %w", addr, err))
	}
	// No node has sent such a snapshot, so recompute the damaged snapshot.
	if !space.FitsSnapshot(uint64(listed[0].Size)) {
		return "", database.ErrNoSpace
	}
	r, err := newRebuilder(f, snaps, logs, peers)
	if err != nil {
		return "", raftlog.DamagedFileError(dir, err)
	}
	for _, addr := range addrs {
		if err = r.fromNode(ctx, addr); err == nil {
			return addr + " and the log", nil
		}
		errs = append(errs, fmt.Errorf("an older state of %s: %w", addr, err))
	}
	if err = r.fromOwnLog(); err == nil {
		return "this node's log", nil
	}
	errs = append(errs, fmt.Errorf("this node's log: %w", err))
	return "", fmt.Errorf("no node has sent its snapshot: %w", errors.Join(errs...))
}

func storeSnapshot(snaps raft.SnapshotStore, m *raft.SnapshotMeta, stream io.Reader) error {
	sink, err := raftlog.CreateSnapshot(snaps, m)
	if err != nil {
		return err
	}
	if _, err := io.Copy(sink, stream); err != nil {
		return errors.Join(err, sink.Cancel())
	}
	return sink.Close()
}
