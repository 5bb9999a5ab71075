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

// SnapshotInfo summarizes the replicated state in a backup, on a surviving
// server, or in a new cluster created from either.
type SnapshotInfo struct {
	ClusterID    string           `json:"cluster_id"`
	Index        uint64           `json:"index"`
	LogTimeUS    uint64           `json:"log_time_us"`
	Epoch        uint64           `json:"epoch"` // the highest epoch issued; later epochs are above it
	FeatureLevel uint32           `json:"feature_level"`
	StateHash    string           `json:"state_hash"`
	Sessions     int              `json:"sessions"`
	Attached     int              `json:"attached"`
	Migrations   int              `json:"migrations"` // moves in progress
	Keys         int              `json:"keys"`       // Redis keys
	Workers      []string         `json:"workers"`
	ByteBudget   admin.ByteBudget `json:"byte_budget"`
	Bytes        int64            `json:"bytes,omitempty"` // the size of the backup file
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

// InspectSnapshot verifies a whole backup and summarizes its contents. It
// returns SNAPSHOT_BAD if the backup cannot be used.
func InspectSnapshot(r io.Reader) (SnapshotInfo, error) {
	s, err := fsm.ReadSnapshot(r)
	if err != nil {
		return SnapshotInfo{}, err
	}
	return snapshotInfo(s), nil
}

// NewCluster configures [Recover] and [Restore], which create a new cluster
// from the state of a former cluster. No node may be running on the data
// directory.
type NewCluster struct {
	Data string
	PKI  string // the PKI files that the new cluster's nodes will have
	// InitPKI makes Restore create a certificate authority and the first node's certificate in PKI,
	// as pki.InitShared does. PKI may then be a directory in Data.
	InitPKI bool
	// EpochFloor is the highest epoch that any external system has seen. The new
	// cluster's epochs and fencing tokens are above it, above the epochs in the
	// state, and above the Unix time in microseconds. No cluster issues a million
	// epochs a second, so the time exceeds the epochs of all earlier clusters if
	// the clocks are right.
	EpochFloor uint64
	// Name and MgmtAddr are the first node's name and advertised management
	// address, for Restore. Recover reads them from the data directory.
	Name, MgmtAddr string
	By             string // the operator's name, which is recorded
	// ByteBudget is the new cluster's byte budget; 0 keeps the former value.
	ByteBudget uint64
}

// LogEnd is the position of the last entry in a server's log.
type LogEnd struct {
	Term  uint64 `json:"term"`
	Index uint64 `json:"index"`
}

// Recovery describes the result of [Recover], or of its dry run.
type Recovery struct {
	Node string   `json:"node"`
	Lost []string `json:"lost"` // management addresses of the other servers
	// Log is the end of the survivor's log. Among several survivors, choose the
	// highest term, and then the highest index: that log has every acknowledged
	// write that any survivor has. A log with a lower term may be longer and
	// still lack such writes.
	Log    LogEnd       `json:"log"`
	Before SnapshotInfo `json:"before"` // the survivor's state
	After  SnapshotInfo `json:"after"`  // the new cluster; empty if nothing was done
}

// Recover turns the data directory of one server into a single-node cluster,
// after a majority of the voters is lost permanently. The new cluster has a new
// id, so that no node of the former cluster can join it or be mistaken for a
// member: wipe the data of the remaining nodes. Writes that the lost servers
// acknowledged after this server's last entry are lost. Entries in its log that
// were never acknowledged are kept. With dry, Recover changes nothing.
//
// Errors: UNAVAILABLE (a node runs on the directory), BAD_REQUEST (it is not a
// data directory), SNAPSHOT_BAD, INTERNAL (the data is damaged). Call it again
// if it was interrupted.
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

// Restore creates a single-node cluster from a backup, in an empty data
// directory. As with [Recover], the cluster has a new id, so it rejects the
// nodes of the former cluster and of other clusters restored from the same
// backup.
//
// Errors: SNAPSHOT_BAD, BAD_REQUEST (the directory is not empty, or the address
// is invalid), UNAVAILABLE.
func Restore(c NewCluster, r io.Reader) (SnapshotInfo, error) {
	host, port, err := net.SplitHostPort(c.MgmtAddr)
	if err != nil || host == "" || port == "" || port == "0" {
		return SnapshotInfo{}, wire.Errorf(wire.Code_BAD_REQUEST, "the management address %q must be HOST:PORT as others reach it", c.MgmtAddr)
	}
	keys, err := c.prepareKeys(host)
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
	if err := off.Restore(st, c.Name, c.MgmtAddr, c.recovery(), keys); err != nil {
		return SnapshotInfo{}, err
	}
	info := snapshotInfo(st)
	return info, rememberLimits(lock, st)
}

// prepareKeys checks the certificates for Restore. With InitPKI the returned function creates
// them, so that nothing is written unless the backup is valid and the data directory is empty.
func (c NewCluster) prepareKeys(host string) (cluster.Keys, error) {
	if !c.InitPKI {
		id, err := pki.Load(c.PKI, c.Name)
		return newRoot(id), err
	}
	return func(clusterID []byte, generation uint64) ([]byte, error) {
		if err := pki.InitShared(c.PKI, c.Name, host); err != nil {
			return nil, err
		}
		id, err := pki.Load(c.PKI, c.Name)
		if err != nil {
			return nil, err
		}
		return newRoot(id)(clusterID, generation)
	}, pki.CheckRequest(c.Name, host)
}

func (c NewCluster) recovery() store.Recovery {
	by := c.By
	if by == "" {
		by = "an operator"
	}
	now := env.OSClock{}.Wall().UnixMicro()
	return store.Recovery{Floor: max(c.EpochFloor, uint64(max(now, 0))), WallUS: now, By: by, ByteBudget: c.ByteBudget}
}

// newRoot returns the function that generates the root key of a new cluster;
// see cluster.Keys.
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
