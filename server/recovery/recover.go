package recovery

import (
	"github.com/baton-cluster/baton/cluster/offline"
	"github.com/baton-cluster/baton/internal/wire"
)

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
// data directory, or c lacks Logins or TrustClock), SNAPSHOT_BAD, INTERNAL (too little of the data can be read). Call it again
// if it was interrupted.
func Recover(c NewCluster, dry bool) (Recovery, error) {
	var out Recovery
	err := recoverDir(c, dry, func(s *offline.Survivor, recovered bool) {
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
