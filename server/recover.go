package server

import (
	"crypto/rand"
	"encoding/hex"
	"fmt"
	"io"
	"net"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/cluster"
	"github.com/baton-cluster/baton/fsm"
	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/pki"
	"github.com/baton-cluster/baton/store"
)

// SnapshotInfo describes the state of a cluster: of a backup, of a surviving server, or
// of the new cluster that was made from it.
type SnapshotInfo struct {
	ClusterID    string           `json:"cluster_id"`
	Index        uint64           `json:"index"`
	LogTimeUS    uint64           `json:"log_time_us"`
	Epoch        uint64           `json:"epoch"` // the highest that was given out: the floor for whatever follows
	FeatureLevel uint32           `json:"feature_level"`
	StateHash    string           `json:"state_hash"`
	Sessions     int              `json:"sessions"`
	Attached     int              `json:"attached"`
	Migrations   int              `json:"migrations"` // under way
	Keys         int              `json:"keys"`       // of the Redis protocol
	Workers      []string         `json:"workers"`
	ByteBudget   admin.ByteBudget `json:"byte_budget"`
	Bytes        int64            `json:"bytes,omitempty"` // of the file
}

func snapshotInfo(s *store.Store) SnapshotInfo {
	row, counts := s.Cluster(), s.Counts()
	info := SnapshotInfo{
		ClusterID: hex.EncodeToString(row.GetClusterId()), Index: s.Index(), LogTimeUS: s.TimeUS(), Epoch: row.GetEpochs(),
		FeatureLevel: row.GetFeatureLevel(), StateHash: fmt.Sprintf("%016x", s.Hash()), Sessions: counts.Sessions, Attached: counts.Attached,
		Migrations: counts.Migrating, Workers: []string{}, ByteBudget: budgetOf(s),
	}
	info.Keys, _ = s.KeyCount()
	for _, w := range s.Workers() {
		info.Workers = append(info.Workers, w.GetName())
	}
	return info
}

// InspectSnapshot verifies a whole backup and returns what it holds. SNAPSHOT_BAD: it
// cannot be used.
func InspectSnapshot(r io.Reader) (SnapshotInfo, error) {
	s, err := fsm.ReadSnapshot(r)
	if err != nil {
		return SnapshotInfo{}, err
	}
	return snapshotInfo(s), nil
}

// NewCluster says how a new cluster is made of the state of a former one, on a
// data directory that no node runs on.
type NewCluster struct {
	Data string
	PKI  string // the PKI files that the new cluster's nodes will have
	// EpochFloor is the highest epoch that anything outside knows of: epochs and
	// fencing tokens of the new cluster are above it, above the state's own, and above
	// the time in microseconds. No cluster draws a million epochs a second, so that is
	// above those of every cluster before, if the clocks are right.
	EpochFloor uint64
	// Name and MgmtAddr are of the first node, for Restore: its name, and the
	// management address at which others will reach it. Recover takes them
	// from the directory.
	Name, MgmtAddr string
	By             string // the person who asked, for the record
	// ByteBudget is that of the new cluster, in bytes; 0: as it was.
	ByteBudget uint64
}

// LogEnd is the place of the last entry of a server's log.
type LogEnd struct {
	Term  uint64 `json:"term"`
	Index uint64 `json:"index"`
}

// Recovery describes what Recover did, or would do.
type Recovery struct {
	Node string   `json:"node"`
	Lost []string `json:"lost"` // management addresses of the other servers
	// Log is where the survivor's log ends. Of several survivors, the one with the highest
	// term has all that any of them knows to be acknowledged. Of those with the same term it
	// is the one with the highest index. A log of a lower term may be longer, and lack it.
	Log    LogEnd       `json:"log"`
	Before SnapshotInfo `json:"before"` // what the survivor holds
	After  SnapshotInfo `json:"after"`  // the new cluster; empty if nothing was done
}

// Recover turns the data directory of one server into a cluster of one, where the
// majority of a cluster is lost permanently. The new cluster has an identity of its
// own, so that no node of the former one can join it or be mistaken for a part of it:
// wipe the data of those that remain. Writes that the lost servers acknowledged after
// this server's last entry are lost. Entries in its log that were never acknowledged
// are kept. With dry, Recover only looks.
//
// Errors: UNAVAILABLE (a node runs on the directory), BAD_REQUEST (it is no data
// directory), SNAPSHOT_BAD, INTERNAL (damaged). Call it again if it was interrupted.
func Recover(c NewCluster, dry bool) (Recovery, error) {
	var out Recovery
	lock, err := cluster.LockDir(c.Data)
	if err != nil {
		return out, err
	}
	defer func() { _ = lock.Close() }()
	off, err := cluster.OpenOffline(lock, nil)
	if err != nil {
		return out, err
	}
	s, err := off.Read()
	if err != nil {
		return out, err
	}
	out = Recovery{Node: s.Name, Lost: []string{}, Log: LogEnd{s.Term, s.Index}, Before: snapshotInfo(s.State)}
	for _, srv := range s.Servers {
		out.Lost = append(out.Lost, srv.Addr)
	}
	id, err := pki.Load(c.PKI, s.Name)
	if err != nil || dry {
		return out, err
	}
	if err := off.Recover(s, c.recovery(), newRoot(id)); err != nil {
		return out, err
	}
	out.After = snapshotInfo(s.State)
	return out, nil
}

// RestoreSnapshot makes a cluster of one out of a backup, in an empty data
// directory. It is a new cluster, as with RecoverCluster: the former one, should it
// live, and others restored from the same backup are strangers to it.
//
// Errors: SNAPSHOT_BAD, BAD_REQUEST (the directory is not empty, the address is
// none), UNAVAILABLE.
func Restore(c NewCluster, r io.Reader) (SnapshotInfo, error) {
	if host, port, err := net.SplitHostPort(c.MgmtAddr); err != nil || host == "" || port == "" || port == "0" {
		return SnapshotInfo{}, wire.Errorf(wire.Code_BAD_REQUEST, "the management address %q must be HOST:PORT as others reach it", c.MgmtAddr)
	}
	id, err := pki.Load(c.PKI, c.Name)
	if err != nil {
		return SnapshotInfo{}, err
	}
	st, err := fsm.ReadSnapshot(r)
	if err != nil {
		return SnapshotInfo{}, err
	}
	lock, err := cluster.LockDir(c.Data)
	if err != nil {
		return SnapshotInfo{}, err
	}
	defer func() { _ = lock.Close() }()
	off, err := cluster.OpenOffline(lock, nil)
	if err != nil {
		return SnapshotInfo{}, err
	}
	if err := off.Restore(st, c.Name, c.MgmtAddr, c.recovery(), newRoot(id)); err != nil {
		return SnapshotInfo{}, err
	}
	info := snapshotInfo(st)
	return info, rememberLimits(lock, st)
}

func (c NewCluster) recovery() store.Recovery {
	by := c.By
	if by == "" {
		by = "an operator"
	}
	now := env.OSClock{}.Wall().UnixMicro()
	return store.Recovery{Floor: max(c.EpochFloor, uint64(max(now, 0))), WallUS: now, By: by, ByteBudget: c.ByteBudget}
}

// newRoot makes the keys of a new cluster; see cluster.Keys.
func newRoot(id interface {
	NewRoot(clusterID []byte, generation uint64, rand io.Reader) ([]byte, error)
}) func([]byte, uint64) ([]byte, error) {
	return func(clusterID []byte, generation uint64) ([]byte, error) {
		return id.NewRoot(clusterID, generation, rand.Reader)
	}
}

func budgetOf(st *store.Store) (b admin.ByteBudget) {
	b.Used, b.Limit = st.ByteBudget()
	return b
}
