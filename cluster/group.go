package cluster

import (
	"context"
	"time"

	"github.com/baton-cluster/baton/cluster/group"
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

// Close calls [group.Group.Close].
func (c *Cluster) Close() error { return c.group.Close() }

// Barrier calls [group.Group.Barrier].
func (c *Cluster) Barrier(ctx context.Context) error { return c.group.Barrier(ctx) }

// Leader calls [group.Group.Leader].
func (c *Cluster) Leader() (id, addr string) { return c.group.Leader() }

// IsLeader calls [group.Group.IsLeader].
func (c *Cluster) IsLeader() bool { return c.group.IsLeader() }

// LogTimeUS calls [group.Group.LogTimeUS].
func (c *Cluster) LogTimeUS() uint64 { return c.group.LogTimeUS() }

// WhileLeader calls [group.Group.WhileLeader].
func (c *Cluster) WhileLeader(fn func(ctx context.Context)) { c.group.WhileLeader(fn) }

// TransferLeadership calls [group.Group.TransferLeadership].
func (c *Cluster) TransferLeadership(ctx context.Context) error {
	return c.group.TransferLeadership(ctx)
}

// ServerEnded calls [group.Group.ServerEnded].
func (c *Cluster) ServerEnded(id string) { c.group.ServerEnded(id) }

// Servers calls [group.Group.Servers].
func (c *Cluster) Servers() []Server { return c.group.Servers() }

// Stats calls [group.Group.Stats].
func (c *Cluster) Stats() Stats { return c.group.Stats() }

// Isolated calls [group.Group.Isolated].
func (c *Cluster) Isolated() bool { return c.group.Isolated() }

// Snapshot calls [group.Group.Snapshot].
func (c *Cluster) Snapshot() error { return c.group.Snapshot() }

// DiskTime calls [group.Group.DiskTime].
func (c *Cluster) DiskTime() time.Duration { return c.group.DiskTime() }

// LogWrites calls [group.Group.LogWrites].
func (c *Cluster) LogWrites() uint64 { return c.group.LogWrites() }

// Promote calls [group.Voters.Promote].
func (c *Cluster) Promote(ctx context.Context, id string) error {
	return c.group.Voters().Promote(ctx, id)
}

// Replace calls [group.Voters.Replace].
func (c *Cluster) Replace(ctx context.Context, id, with string) (heir string, err error) {
	return c.group.Voters().Replace(ctx, id, with)
}

// Remove calls [group.Voters.Remove].
func (c *Cluster) Remove(ctx context.Context, id string, leaving bool) error {
	return c.group.Voters().Remove(ctx, id, leaving)
}
