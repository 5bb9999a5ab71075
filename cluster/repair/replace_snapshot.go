package repair

import (
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/hashicorp/raft"

	"github.com/baton-cluster/baton/cluster/statedb"
	"github.com/baton-cluster/baton/fsm"
	"github.com/baton-cluster/baton/internal/database"
	"github.com/baton-cluster/baton/internal/net/peer"
	"github.com/baton-cluster/baton/internal/raft/raftlog"
)

// ReplaceSnapshot gives a data directory an intact snapshot that is at least as new as its damaged one, and returns its
// source. That is the first node at addrs that has such a snapshot. If there is none, it rebuilds the snapshot.
//
// Log and vote stay, and so do the damaged files until the new ones are verified. The next start discards the log if it
// does not fit the snapshot. The error wraps raftlog.ErrDamaged if log and vote cannot stay.
func ReplaceSnapshot(
	ctx context.Context,
	disk raftlog.Disk,
	room database.Room,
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
		snaps, err = statedb.Open(f, disk, dir, database.Config{Room: room}, snaps, func() {})
	}
	if err == nil && (term == 0 || len(listed) == 0) {
		err = raftlog.DamagedFileError(dir, "its vote or its snapshot is missing")
	}
	if err != nil {
		return "", err
	}
	var errs []error
	for _, addr := range addrs {
		in, err := openRemoteSnapshot(ctx, peers, addr, listed[0].Index)
		if err == nil {
			err = stable.SetUint64([]byte(raftlog.TermKey), max(term, in.meta.Term)) // as Raft does
		}
		if err == nil {
			err = storeSnapshot(snaps, in.meta, in)
		}
		if err == nil {
			return addr, nil
		}
		errs = append(errs, fmt.Errorf("%s: %w", addr, err))
	}
	if !room.FitsSnapshot(uint64(listed[0].Size)) {
		return "", database.ErrNoRoom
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
