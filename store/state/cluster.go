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

// Cluster returns the row with the cluster's id, voters and settings. Its ClusterId is empty until the command
// InitCluster has been applied.
func (r *Reader) Cluster() *wire.ClusterRow { return r.cluster }

// UpdateCluster calls change with a copy of the row that Cluster returns, and stores the copy. Readers that hold the
// former row are not affected. A rise of the feature level builds the indexes and sums of that level.
func (tx *Tx) UpdateCluster(change func(*wire.ClusterRow)) {
	next := proto.CloneOf(tx.cluster)
	change(next)
	tx.cluster = next
	clusterTable.Put(tx, next)
	tx.tables.RaiseLevel(next.GetFeatureLevel())
}

// FeatureLevel returns the cluster's feature level: the version of the log's commands and rules that is in use. See
// wire.FeatureLevel.
func (r *Reader) FeatureLevel() uint32 { return r.cluster.GetFeatureLevel() }

// IsAtLevel5 reports whether commands must follow the rules of release 0.6. Its data directories and continuous backups hold
// log entries, which must give the results and the state that they gave then (S17).
func (r *Reader) IsAtLevel5() bool { return r.FeatureLevel() == 5 }

// IsFinal reports whether the cluster has reached a feature level, and so follows that level's rules.
func (r *Reader) IsFinal(level uint32) bool { return r.FeatureLevel() >= level }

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

// AuditRecords returns the records of operators' accesses to a session, oldest first. With an empty id it returns the
// records of all sessions.
func (r *Reader) AuditRecords(session string) []*wire.OperatorAct {
	isOfOtherSession := func(a *wire.OperatorAct) bool { return session != "" && a.GetSession() != session }
	return slices.DeleteFunc(slices.Clone(r.cluster.GetActs()), isOfOtherSession)
}

// WallClock returns how log time relates to the voters' wall clocks, and the recent jumps by which log time has caught
// up after outages. It returns nil until the clocks have first been compared.
func (r *Reader) WallClock() *wire.WallClock { return r.cluster.GetWallClock() }

// JumpedUS returns the total microseconds by which log time has jumped ahead to make up for outages. It equals TimeUS
// minus EntryTimeUS.
func (r *Reader) JumpedUS() uint64 { return r.WallClock().GetJumpedUs() }

// LastJumpEndUS returns the value to which log time last jumped to make up for an outage, or 0 if it has never jumped.
func (r *Reader) LastJumpEndUS() uint64 {
	if jumps := r.WallClock().GetJumps(); len(jumps) > 0 {
		return jumps[len(jumps)-1].GetToUs()
	}
	return 0
}

// UnixOffsetUS returns Unix time minus log time, in microseconds. The jump of log time after an outage does not change
// the offset, because the jump makes up for exactly the time that was missed.
//
// Cells use the offset to convert the times in the settings that they copy from the first cell, such as the expiry of
// an API token. Copying the time that is left would be simpler, but wrong: a token would expire early in a cell that
// copies it between an outage and the jump for that outage, and late if a third cell has held the copy for a while.
func (tx *Tx) UnixOffsetUS() int64 {
	if tx.WallClock() == nil {
		return tx.wallUS - int64(tx.TimeUS())
	}
	return tx.WallClock().GetOffsetUs() - int64(tx.JumpedUS())
}

// ReconnectGraceUS is how long clients have to find a recovered cluster, from AssignAfterUS on. No session expires
// earlier, unless its TTL passed while the cluster was down.
const ReconnectGraceUS = uint64(time.Minute / time.Microsecond)

// AssignAfterUS returns the log time before which a recovered cluster gives no session an owner, because the leases of
// the former cluster may still be valid. It is 0 if there is no such wait.
func (r *Reader) AssignAfterUS() uint64 { return r.cluster.GetAssignAfterUs() }

// AwaitsFormerClusterLeases reports whether a recovered cluster is still waiting for the former cluster's leases to expire.
func (r *Reader) AwaitsFormerClusterLeases() bool { return r.TimeUS() < r.AssignAfterUS() }

// AwaitsRecoveredClients reports whether the cluster was recovered so recently that clients may still be looking for
// it: ReconnectGraceUS has not yet passed since AssignAfterUS.
func (r *Reader) AwaitsRecoveredClients() bool {
	return r.AssignAfterUS() != 0 && r.TimeUS() < r.AssignAfterUS()+ReconnectGraceUS
}
