package state

import (
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/table"
)

var clusterTable = table.Declare(&table.Table[wire.ClusterRow]{
	ID: 5, Name: "cluster", Key: singleton[wire.ClusterRow], Code: table.Message[wire.ClusterRow],
	Valid: func(c *wire.ClusterRow) bool { return IsValidKeyring(c.GetKeys()) },
})

// Cluster returns the cluster's own row. ClusterId is empty until InitCluster.
func (r *Reader) Cluster() *wire.ClusterRow { return r.cluster }

// UpdateCluster replaces the cluster's row by a changed copy.
func (tx *Tx) UpdateCluster(change func(*wire.ClusterRow)) {
	next := proto.CloneOf(tx.cluster)
	change(next)
	tx.cluster = next
	clusterTable.Put(tx, next)
}

// FeatureLevel returns the level of commands that the cluster uses; see wire.FeatureLevel.
func (r *Reader) FeatureLevel() uint32 { return r.cluster.GetFeatureLevel() }

// Voters returns the log index of the current voter configuration, or 0, and the sorted ids of its voters.
func (r *Reader) Voters() (config uint64, voters []string) {
	return r.cluster.GetVoterConfig(), r.cluster.GetVoters()
}

// LeaseDuration returns the length of new leases.
func (r *Reader) LeaseDuration() time.Duration {
	return time.Duration(ClampLease(r.cluster.GetLeaseUs())) * time.Microsecond
}

// ClampLease returns us limited to the valid lease lengths, or the default for 0.
func ClampLease(us uint64) uint64 {
	if us == 0 {
		us = wire.LeaseUSDefault
	}
	return min(max(us, wire.LeaseUSMin), wire.LeaseUSMax)
}

// AuditRecords returns the audit records of a session, oldest first, or all records for the empty id.
func (r *Reader) AuditRecords(session string) []*wire.OperatorAct {
	return slices.DeleteFunc(
		slices.Clone(r.cluster.GetActs()),
		func(a *wire.OperatorAct) bool { return session != "" && a.GetSession() != session },
	)
}

// WallClock returns the record of the voters' wall clocks and of jumps, or nil if there is none yet.
func (r *Reader) WallClock() *wire.WallClock { return r.cluster.GetWallClock() }

// JumpedUS returns the total of all jumps: log time minus the time of entries.
func (r *Reader) JumpedUS() uint64 { return r.WallClock().GetJumpedUs() }

// LastJumpEndUS returns the log time at which the last jump ended, or 0.
func (r *Reader) LastJumpEndUS() uint64 {
	if jumps := r.WallClock().GetJumps(); len(jumps) > 0 {
		return jumps[len(jumps)-1].GetToUs()
	}
	return 0
}

// UnixOffsetUS returns Unix time minus log time. A jump of log time does not change it.
//
// Settings convert their times with it. Time left would end early in a cell that copies them between an outage
// and the jump for it, and late if a third cell has kept the record for a while.
func (tx *Tx) UnixOffsetUS() int64 {
	if tx.WallClock() == nil {
		return tx.wallUS - int64(tx.TimeUS())
	}
	return tx.WallClock().GetOffsetUs() - int64(tx.JumpedUS())
}

// ReconnectGraceUS is how long clients have to find a recovered cluster, from AssignAfterUS on. No session expires
// earlier, unless its TTL passed while the cluster was down.
const ReconnectGraceUS = uint64(time.Minute / time.Microsecond)

// AssignAfterUS returns the log time before which a recovered cluster gives no session an owner, or 0.
func (r *Reader) AssignAfterUS() uint64 { return r.cluster.GetAssignAfterUs() }

// AwaitsFormerClusterLeases reports whether a recovered cluster is still waiting for the former cluster's leases to expire.
func (r *Reader) AwaitsFormerClusterLeases() bool { return r.TimeUS() < r.AssignAfterUS() }

// AwaitsRecoveredClients reports whether clients may still be looking for a recovered cluster.
func (r *Reader) AwaitsRecoveredClients() bool {
	return r.AssignAfterUS() != 0 && r.TimeUS() < r.AssignAfterUS()+ReconnectGraceUS
}
