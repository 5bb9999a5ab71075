package cluster

import (
	"context"
	"time"

	"github.com/baton-cluster/baton/cluster/group"
	"github.com/baton-cluster/baton/internal/raft/contact"
)

// Types of package group that appear in the methods and the Config of Cluster.
type (
	Server      = group.Server
	Stats       = group.Stats
	Fault       = group.Fault
	VoterConfig = group.VoterConfig
	Profile     = group.Profile
	Timings     = group.Timings
)

// The timing profiles.
const (
	ProfileLocal = group.ProfileLocal
	ProfileLAN   = group.ProfileLAN
	ProfileWAN   = group.ProfileWAN
)

// Barrier calls [group.Group.Barrier].
func (c *Cluster) Barrier(ctx context.Context) error { return c.group.Barrier(ctx) }

// WaitApplied calls [group.Group.WaitApplied].
func (c *Cluster) WaitApplied(ctx context.Context, index uint64) error {
	return c.group.WaitApplied(ctx, index)
}

// Leader calls [group.Group.Leader].
func (c *Cluster) Leader() (id, addr string) { return c.group.Leader() }

// IsLeader calls [group.Group.IsLeader].
func (c *Cluster) IsLeader() bool { return c.group.IsLeader() }

// LogTimeUS returns [group.Group.LogTimeUS], which never jumps, plus the jumps that this node has applied.
func (c *Cluster) LogTimeUS() uint64 { return c.group.LogTimeUS() + c.jumpedUS.Load() }

// WhileLeader calls [group.Group.WhileLeader].
func (c *Cluster) WhileLeader(fn func(ctx context.Context)) { c.group.WhileLeader(fn) }

// TransferLeadership calls [group.Group.TransferLeadership].
func (c *Cluster) TransferLeadership(ctx context.Context) error {
	return c.group.TransferLeadership(ctx)
}

// FoundSilent calls [group.Group.FoundSilent].
func (c *Cluster) FoundSilent(id string) bool { return c.group.FoundSilent(id) }

// ReportServerEnded calls [group.Group.ReportServerEnded].
func (c *Cluster) ReportServerEnded(id string) { c.group.ReportServerEnded(id) }

// Servers calls [group.Group.Servers].
func (c *Cluster) Servers() []Server { return c.group.Servers() }

// Stats calls [group.Group.Stats].
func (c *Cluster) Stats() Stats { return c.group.Stats() }

// CannotAppend calls [group.Group.CannotAppend].
func (c *Cluster) CannotAppend() bool { return c.group.CannotAppend() }

// Contact returns whether this node takes part in the log in both directions.
func (c *Cluster) Contact() contact.Status { return c.group.Contact().Status() }

// UntilCutOff calls [contact.Watch.UntilCutOff].
func (c *Cluster) UntilCutOff() context.Context { return c.group.Contact().UntilCutOff() }

// HeardServers returns the ids of servers whose messages have arrived lately: the leader, and those that ping this node.
func (c *Cluster) HeardServers() []string {
	ids := c.group.Contact().Callers()
	if leader, _ := c.Leader(); leader != "" {
		ids = append(ids, leader)
	}
	return ids
}

// AwaitSnapshot is TakeSnapshot, but also returns when ctx ends.
func (c *Cluster) AwaitSnapshot(ctx context.Context) error {
	return c.group.AwaitRaftCall(ctx, c.group.TakeSnapshot)
}

// TakeSnapshot calls [group.Group.TakeSnapshot].
func (c *Cluster) TakeSnapshot() error { return c.group.TakeSnapshot() }

// DiskTime calls [group.Group.DiskTime].
func (c *Cluster) DiskTime() time.Duration { return c.group.DiskTime() }

// LogWrites calls [group.Group.LogWrites].
func (c *Cluster) LogWrites() uint64 { return c.group.LogWrites() }

// PromoteToVoter calls [group.Voters.Promote].
func (c *Cluster) PromoteToVoter(ctx context.Context, id string) error {
	return c.group.Voters().Promote(ctx, id)
}

// ReplaceVoter calls [group.Voters.Replace].
func (c *Cluster) ReplaceVoter(ctx context.Context, id, with string) (heir string, err error) {
	return c.group.Voters().Replace(ctx, id, with)
}

// RemoveServer calls [group.Voters.Remove].
func (c *Cluster) RemoveServer(ctx context.Context, id string, leaving bool) error {
	return c.group.Voters().Remove(ctx, id, leaving)
}
