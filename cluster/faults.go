package cluster

import "github.com/baton-cluster/baton/internal/wire"

const (
	faultBehind  = "behind"
	faultJoined  = "not_joined"
	faultVotes   = "votes_pending"
	faultLoading = "loading_snapshot"
	faultJump    = "time_jump"
)

// Faults returns the reasons why this node is not healthy at present, such as a missing leader or a snapshot that is
// still loading. The result is empty on a healthy node. Faults sends no request and writes nothing.
func (c *Cluster) Faults() []Fault {
	out := c.group.LocalFaults()
	if err := c.timeKeeper.pendingError(); err != nil {
		out = append(out, Fault{Code: faultJump, Message: wire.AsError(err).Message})
	}
	if !c.inConfiguration() {
		out = append(out, Fault{Code: faultJoined, Message: "this node is not in its cluster's configuration"})
	}
	if c.fsm.Restoring() {
		out = append(
			out,
			Fault{Code: faultLoading, Message: "this node was far behind, and loads a snapshot: wait before you stop another node"},
		)
	}
	if status := c.Contact(); status.Lag != 0 && !status.CutOff {
		out = append(out, Fault{
			Code:    faultBehind,
			Message: "this node applies the log later than the others, so it gets no new sessions: check its disk, load and links",
		})
	}
	if !c.complete.Load() {
		out = append(
			out,
			Fault{Code: faultVotes, Message: "this node is new here, and votes are still pending: wait before you stop another node"},
		)
	}
	return append(out, c.group.LeaderFaults(c.noLeaderReason())...)
}

// noLeaderReason returns the reason why this node has no leader, as a suffix for a
// fault's message, or "" if it is unknown.
func (c *Cluster) noLeaderReason() string {
	if why := c.settled.lastError(); why != nil {
		return ": " + wire.AsError(why).Message
	}
	return ""
}
