package cluster

import (
	"context"

	"github.com/baton-cluster/baton/cluster/contact"
	"github.com/baton-cluster/baton/cluster/group"
)

// Types of package group that appear in the methods and the Config of Cluster.
type (
	Server      = group.Server
	Stats       = group.Stats
	Vacancy     = group.Vacancy
	Fault       = group.Fault
	VoterConfig = group.VoterConfig
	Profile     = group.Profile
	Timings     = group.Timings
)

// The profiles of timeouts and intervals: for nodes on one machine, in one local network, and in a wide-area network.
const (
	ProfileLocal = group.ProfileLocal
	ProfileLAN   = group.ProfileLAN
	ProfileWAN   = group.ProfileWAN
)

// Barrier commits a no-op and waits until this node has applied it. The replica then has everything that was committed
// before the call.
func (c *Cluster) Barrier(ctx context.Context) error { return c.group.Barrier(ctx) }

// WaitApplied waits until this node has applied the log entry at index, or ctx ends.
func (c *Cluster) WaitApplied(ctx context.Context, index uint64) error {
	return c.group.WaitApplied(ctx, index)
}

// Leader returns the id and the management address of the leader, or empty strings if this node knows no leader.
func (c *Cluster) Leader() (id, addr string) { return c.group.Leader() }

// IsLeader reports whether this node is the leader and accepts proposals. Another server may have been elected without
// this node knowing yet.
func (c *Cluster) IsLeader() bool { return c.group.IsLeader() }

// LogTimeUS returns the present log time in microseconds; on a follower it is an estimate. Unlike
// [group.Group.LogTimeUS], it includes the jumps by which the store has advanced log time after outages.
func (c *Cluster) LogTimeUS() uint64 { return c.group.LogTimeUS() + c.jumpedUS.Load() }

// LeaderRoute is [group.Group.LeaderRoute].
func (c *Cluster) LeaderRoute() (ctx context.Context, local bool, addr string) {
	return c.group.LeaderRoute()
}

// WhileLeader runs fn each time this node becomes the leader, and at once if it leads now. The context that fn gets
// ends with the leadership, and fn must then return.
func (c *Cluster) WhileLeader(fn func(ctx context.Context)) { c.group.WhileLeader(fn) }

// TransferLeadership makes another voter the leader. See [group.Group.TransferLeadership] for the errors.
func (c *Cluster) TransferLeadership(ctx context.Context) error {
	return c.group.TransferLeadership(ctx)
}

// TransferLeadershipTo is TransferLeadership for the voter with the given id.
func (c *Cluster) TransferLeadershipTo(ctx context.Context, id string) error {
	return c.group.TransferLeadershipTo(ctx, id)
}

// FoundSilent reports whether this node has just probed the former or present leader with the given id, and got no
// response from its machine. See [group.Group.FoundSilent].
func (c *Cluster) FoundSilent(id string) bool { return c.group.FoundSilent(id) }

// ReportServerEnded tells Raft that the process of the server with the given id has ended. If that server was the
// leader, an election starts without waiting for Raft's timeout. ReportServerEnded does not block.
func (c *Cluster) ReportServerEnded(id string) { c.group.ReportServerEnded(id) }

// Servers returns the servers of the newest Raft configuration that this node knows, which may not be committed yet.
func (c *Cluster) Servers() []Server { return c.group.Servers() }

// Stats returns the present metrics of this node's Raft server.
func (c *Cluster) Stats() Stats { return c.group.Stats() }

// Vacancies returns the latest times in which this node knew no leader, oldest first.
func (c *Cluster) Vacancies() []Vacancy { return c.group.Vacancies() }

// CannotAppend reports whether this node is unable to store log entries at present, because its disk is full or hangs.
func (c *Cluster) CannotAppend() bool { return c.group.CannotAppend() }

// Contact reports whether this node's links with the leader work in both directions, or whether the node is cut off.
// See package contact.
func (c *Cluster) Contact() contact.Status { return c.group.Contact().Status() }

// Lags reports whether this node leads, and finds the replica of the node with the given id behind.
func (c *Cluster) Lags(id string) bool { return c.group.Contact().Lags(id) }

// FindsLate reports whether the follower with the given id responds late to this node, while a majority is prompt.
func (c *Cluster) FindsLate(id string) bool { return c.group.Contact().FindsLate(id) }

// UntilCutOff returns a context that ends when this node is cut off: when its link with the leader has failed in either
// direction, while the rest of the cell works. If the node is cut off now, the context has already ended.
func (c *Cluster) UntilCutOff() context.Context { return c.group.Contact().UntilCutOff() }

// HeardServers returns the ids of the servers from which this node has lately received messages: the leader, and the
// servers that ping this node to test their links.
func (c *Cluster) HeardServers() []string {
	ids := c.group.Contact().Callers()
	if leader, _ := c.Leader(); leader != "" {
		ids = append(ids, leader)
	}
	return ids
}

// AwaitSnapshot takes a Raft snapshot and waits for it. If ctx ends first, AwaitSnapshot returns, and the snapshot
// continues in the background.
func (c *Cluster) AwaitSnapshot(ctx context.Context) error {
	return c.group.AwaitRaftCall(ctx, c.group.TakeSnapshot)
}

// TakeSnapshot takes a Raft snapshot now, and waits for it. It is not an error if nothing has been applied since the
// start.
func (c *Cluster) TakeSnapshot() error { return c.group.TakeSnapshot() }

// PromoteToVoter makes the non-voter with the given id a voter, if it is ready. Call it on the leader. See
// [group.Voters.Promote] for the errors.
func (c *Cluster) PromoteToVoter(ctx context.Context, id string) error {
	return c.group.Voters().Promote(ctx, id)
}

// ReplaceVoter moves the vote of the server with the given id to another server, and returns the new voter's id. The
// last argument names that server; if it is empty, the leader chooses a non-voter. Call ReplaceVoter on the leader. See
// [group.Voters.Replace].
func (c *Cluster) ReplaceVoter(ctx context.Context, id, with string) (replacement string, err error) {
	return c.group.Voters().Replace(ctx, id, with)
}

// RemoveServer removes the server with the given id from the Raft configuration. The server must be dead, unless the
// argument leaving says that the server has asked for its own removal. Call RemoveServer on the leader. See
// [group.Voters.Remove].
func (c *Cluster) RemoveServer(ctx context.Context, id string, leaving bool) error {
	return c.group.Voters().Remove(ctx, id, leaving)
}
