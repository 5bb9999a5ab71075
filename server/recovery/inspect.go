package recovery

import (
	"encoding/hex"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/backup"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store"
)

// SnapshotInfo summarizes the replicated state in a backup, on a surviving
// server, or in a new cluster created from either.
type SnapshotInfo struct {
	ClusterID    string       `json:"cluster_id"`
	Index        uint64       `json:"index"`
	LogTimeUS    uint64       `json:"log_time_us"`
	Date         time.Time    `json:"date,omitzero"` // by the clocks of the cluster, at Index
	Epoch        uint64       `json:"epoch"`         // the highest epoch issued; later epochs are above it
	FeatureLevel uint32       `json:"feature_level"`
	StateHash    string       `json:"state_hash"`
	Sessions     int          `json:"sessions"`
	Attached     int          `json:"attached"`
	Migrations   int          `json:"migrations"` // moves in progress
	Keys         int          `json:"keys"`       // Redis keys
	Workers      []string     `json:"workers"`
	RedisBudget  admin.Budget `json:"redis_budget"`
	DiskBudget   admin.Budget `json:"disk_budget"`
	Bytes        int64        `json:"bytes,omitempty"` // the size of the backup file
	// WaitingTasks is the number of tasks that are in a wait or a sleep. Only a restore counts them.
	WaitingTasks int `json:"waiting_tasks,omitempty"`
	// PredatesLockOut is set by a restore whose certificates have seen a later lock-out than the state.
	PredatesLockOut bool `json:"predates_lock_out,omitempty"`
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
		Date:         dateOf(s),
		Epoch:        s.Epochs(),
		FeatureLevel: row.GetFeatureLevel(),
		StateHash:    fmt.Sprintf("%016x", s.Hash()),
		Sessions:     counts.Sessions,
		Attached:     counts.Attached,
		Migrations:   counts.Migrating,
		Workers:      []string{},
		RedisBudget:  budgetOf(s.RedisBudget()),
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
	err := visitCells(r, keys, func(file backup.Info, s *store.Store) {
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

func budgetOf(used, limit uint64) admin.Budget { return admin.Budget{Used: used, Limit: limit} }
