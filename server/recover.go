package server

import (
	"context"
	"encoding/hex"
	"fmt"
	"io"
	"slices"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/cluster/datadir"
	"github.com/baton-cluster/baton/cluster/offline"
	"github.com/baton-cluster/baton/internal/node/recovery"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/server/backup"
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
	DiskBudget   admin.ByteBudget `json:"disk_budget"`
	Bytes        int64            `json:"bytes,omitempty"` // the size of the backup file
	// BackupTarget is the target of the backup policy, if there is one.
	BackupTarget string `json:"backup_target,omitempty"`
	// Cell is the name of the cell whose state this is, and Slots its slots, as ranges such as "0-2047". Both are
	// empty if the cluster has never had a second cell.
	Cell  string   `json:"cell,omitempty"`
	Slots []string `json:"slots,omitempty"`
	// Cells lists the names of all cells that this cell knows.
	Cells []string `json:"cells,omitempty"`
	// OtherCells describes the further files of a backup of all cells. The fields above then describe the first cell.
	OtherCells []SnapshotInfo `json:"other_cells,omitempty"`
}

func snapshotInfo(s *store.Store) SnapshotInfo {
	row, counts := s.Cluster(), s.Counts()
	info := SnapshotInfo{
		ClusterID:    hex.EncodeToString(row.GetClusterId()),
		Index:        s.Index(),
		LogTimeUS:    s.TimeUS(),
		Epoch:        s.Epochs(),
		FeatureLevel: row.GetFeatureLevel(),
		StateHash:    fmt.Sprintf("%016x", s.Hash()),
		Sessions:     counts.Sessions,
		Attached:     counts.Attached,
		Migrations:   counts.Migrating,
		Workers:      []string{},
		ByteBudget:   budgetOf(s.ByteBudget()),
		DiskBudget:   budgetOf(s.DiskBudget()),
	}
	info.Keys, _ = s.KeyCount()
	if policy := s.BackupPolicy(); policy.Uploads() {
		info.BackupTarget = policy.GetTarget()
	}
	record := s.Cells().Own()
	info.Cell = record.GetName()
	for _, m := range s.Cells().List().GetMembers() {
		info.Cells = append(info.Cells, m.GetName())
	}
	var first uint32
	for i, run := range record.GetSlots() {
		if i > 0 && record.Slots[i-1].GetFirst()+record.Slots[i-1].GetCount() == run.GetFirst() {
			info.Slots = info.Slots[:len(info.Slots)-1]
		} else {
			first = run.GetFirst()
		}
		info.Slots = append(info.Slots, fmt.Sprintf("%d-%d", first, run.GetFirst()+run.GetCount()-1))
	}
	for _, w := range s.Workers() {
		info.Workers = append(info.Workers, w.GetName())
	}
	return info
}

// InspectSnapshot verifies a whole backup and summarizes its contents. It
// returns SNAPSHOT_BAD if the backup cannot be used. An archive of several cells must
// have each cell, and each slot in exactly one of them. An encrypted backup needs one of its keys.
func InspectSnapshot(r io.Reader, keys ...backup.PrivateKey) (SnapshotInfo, error) {
	var infos []SnapshotInfo
	err := recovery.InspectSnapshot(r, keys, func(file backup.Info, s *store.Store) {
		info := snapshotInfo(s)
		info.Bytes = file.Bytes
		if info.Cell == wire.FirstCellName {
			infos = slices.Insert(infos, 0, info)
		} else {
			infos = append(infos, info)
		}
	})
	if err != nil {
		return SnapshotInfo{}, err
	}
	infos[0].OtherCells = append([]SnapshotInfo(nil), infos[1:]...)
	return infos[0], nil
}

// NewCluster configures [Recover] and [Restore], which create a new cluster
// from the state of a former cluster. No node may be running on the data
// directory.
type NewCluster struct {
	Data string
	PKI  string // the PKI files that the new cluster's nodes will have; may be a directory in Data
	// InitPKI makes Restore create a certificate authority and the first node's certificate in PKI,
	// as `baton start --init` does.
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
	// ByteBudget and DiskBudget are the new cluster's budgets; 0 keeps the former value.
	ByteBudget, DiskBudget uint64
	// BackupKeys lets Restore read a backup that is encrypted to any of them.
	BackupKeys []backup.PrivateKey
	// NoBackups removes the target from the new cluster's backup policy. Set it for a copy, which would otherwise write
	// its backups beside those of its original.
	NoBackups bool
	// CountTime makes the time since the restored moment count for the TTLs of sessions. Otherwise Restore gives each
	// session the time that it had left at that moment. Recover ignores it, and always counts the time.
	CountTime bool

	// The remaining fields are for Restore in a cluster of several cells.

	// Cell is the name of the cell to restore. Empty: the cell of the file, or the first cell of an archive.
	Cell string
	// ClusterID is the hexadecimal id of the cluster that the cell becomes a part of: the backup's own cluster,
	// in which it replaces the cell, or a cluster whose first cell was restored from the same backup.
	// Empty: a new cluster, which only the first cell can begin.
	ClusterID string
	// Empty restores Cell without its sessions, from the backup of any cell that lists it. It needs ClusterID.
	Empty bool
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
	Log LogEnd `json:"log"`
	// Damage describes damaged files. The node then lacks the entries behind the damage, which Log does not count.
	Damage string       `json:"damage,omitempty"`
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
// In a cluster of several cells, Recover affects only the server's cell, which stays in the cluster with
// a new log. That cell serves once it has reconciled with all other cells.
//
// Errors: UNAVAILABLE (a node runs on the directory), BAD_REQUEST (it is not a
// data directory), SNAPSHOT_BAD, INTERNAL (too little of the data can be read). Call it again
// if it was interrupted.
func Recover(c NewCluster, dry bool) (Recovery, error) {
	var out Recovery
	err := recovery.Recover(recovery.NewCluster(c), dry, func(s *offline.Survivor, recovered bool) {
		if recovered {
			out.After = snapshotInfo(s.State)
			return
		}
		out = Recovery{Node: s.Name, Lost: []string{}, Log: LogEnd{s.Term, s.Index}, Before: snapshotInfo(s.State)}
		if s.Damage != nil {
			out.Damage = wire.AsError(s.Damage).Message
		}
		for _, srv := range s.Servers {
			out.Lost = append(out.Lost, srv.Addr)
		}
	})
	return out, err
}

// Restore creates a single-node cluster from a backup, in an empty data
// directory. As with [Recover], the cluster has a new id, so it rejects the
// nodes of the former cluster and of other clusters restored from the same
// backup. With several cells it restores one cell; see NewCluster.ClusterID.
//
// A restore is all or nothing. After an error the directory is as it was. If the process is killed, [Open] refuses
// the directory, and the next Restore replaces its content.
//
// Errors: SNAPSHOT_BAD, BAD_REQUEST (the directory is not empty, or a field
// is invalid), UNKNOWN_CELL, WRONG_CLUSTER, UNAVAILABLE.
func Restore(c NewCluster, r io.Reader) (SnapshotInfo, error) {
	return RestoreContext(context.Background(), c, r)
}

// RestoreContext is like [Restore], but fails if ctx ends before the restore is complete. To end it promptly, also make
// the reads of r fail.
func RestoreContext(ctx context.Context, c NewCluster, r io.Reader) (SnapshotInfo, error) {
	var info SnapshotInfo
	if err := recovery.Restore(ctx, recovery.NewCluster(c), r, lastStepOfRestore(&info)); err != nil {
		return SnapshotInfo{}, err
	}
	return info, nil
}

// lastStepOfRestore returns the step that describes the new cluster in info, and records its limits.
func lastStepOfRestore(info *SnapshotInfo) recovery.LastStep {
	return recovery.LastStep{
		Files: []string{limitsFile},
		Run: func(lock *datadir.DirLock, st *store.Store) error {
			*info = snapshotInfo(st)
			return rememberLimits(lock, st.Reader)
		},
	}
}

func budgetOf(used, limit uint64) admin.ByteBudget { return admin.ByteBudget{Used: used, Limit: limit} }
