package cluster

import (
	"cmp"
	"context"
	"log/slog"
	"net"
	"strings"
	"time"

	"github.com/baton-cluster/baton/cluster/datadir"
	"github.com/baton-cluster/baton/cluster/group"
	"github.com/baton-cluster/baton/cluster/raftlog"
	"github.com/baton-cluster/baton/cluster/statedb"
	"github.com/baton-cluster/baton/fsm/database"
	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/rpcnet/peer"
	"github.com/baton-cluster/baton/rpcnet/probe"
)

const (
	// VotersMin is the default number of voters. If Config.Expect is higher, that number is the default instead.
	VotersMin = 3
	// ReplaceAfterDefault is how long a voter must be dead before another server gets
	// its vote: longer than a machine takes to restart.
	ReplaceAfterDefault = 5 * time.Minute
)

// DiskSpace reports the disk's free space. The log and the database ask it before they write.
type DiskSpace interface {
	group.DiskSpace
	database.DiskSpace
	// AwaitSpaceForRepair makes the disk count as full until it has free space for a snapshot of the given size. That
	// keeps a node with a wrong state from serving while its repair waits for space. The call returns at once.
	AwaitSpaceForRepair(bytes uint64)
}

// Config configures Open.
type Config struct {
	// ID and Name identify the node; see datadir.DirLock.LoadOrCreateIdentity. Dir is the path of its data directory,
	// which the caller has locked with datadir.LockDir.
	ID, Name, Dir string
	// Record is the file in Dir in which the node remembers its cluster and its cell. If Record is nil, Open reads the
	// file. To choose the node's cell, open the record and call datadir.Record.SetCell first.
	Record *datadir.Record
	// Copy, if set, says whether Dir is a copy that may lack acknowledged entries. It is the lock of Dir, after RecordPlace.
	Copy group.CopyMark
	// Advertise is the management host:port at which other nodes reach this one.
	Advertise string
	// Expect is the number of nodes with empty data directories that form a new cluster together. With 0, this node
	// only joins an existing cluster. With 1 and no Join, it forms a cluster alone.
	Expect int
	// Join holds management addresses of other nodes. This node's own address is
	// ignored.
	Join []string
	// Voter allows the leader to make this node a Raft voter. The node stays a non-voter while the cluster has enough
	// voters.
	Voter bool
	// Serves, if set, reports whether this node has finished its start. The node gets no vote before that.
	Serves func() bool
	// TargetVoters is the number of voters that this node maintains while it
	// leads. Further servers are non-voters, and are promoted when a voter is
	// missing. The default is VotersMin, or Expect if that is larger.
	TargetVoters int
	// ReplaceAfter is how long a voter must be dead before another server gets its
	// vote. 0: ReplaceAfterDefault; negative: never.
	ReplaceAfter time.Duration
	// Profile selects a set of timeouts and intervals that suits the network. Timings, if set, replaces that set.
	Profile Profile
	Timings Timings

	Network env.Network // only resolves the names in Join; RaftDial and Peers make connections
	Clock   env.Clock   // nil: the operating system's
	// Mgmt accepts inbound Raft connections, Peers sends peer calls, and Services
	// receives them. Open registers handlers with them, so start serving only
	// after Open.
	Mgmt     *peer.Mgmt
	Peers    *peer.Peers
	Services *peer.Services
	// RaftDial makes a TLS connection to a management address, with ALPNRaft.
	RaftDial func(ctx context.Context, addr string) (net.Conn, error)
	// Alive reports whether gossip considers the node with the given id alive; known is false if gossip has no
	// information about that node. Alive is nil if there is no gossip.
	Alive func(id string) (alive, known bool)
	// Probe, if set, dials addr to find out whether the machine there still responds. A voter probes the leader when it
	// has had no message from it for half of Lease. If a majority of the voters finds the leader lost, they elect
	// another without waiting for Raft's timeout.
	Probe func(ctx context.Context, addr string) probe.Finding
	// Where returns the address that gossip has for the live node with the given id, or "" if gossip has none. Where is
	// nil if there is no gossip.
	Where     func(id string) string
	Disk      raftlog.Disk // nil: raftlog.WALDisk{}
	DiskSpace DiskSpace    // nil: the disk never counts as low or full
	// RedisBudget and DiskBudget limit the bytes of the Redis keys, and of all data. They apply only to
	// a new cluster, whose first leader commits them. The defaults are wire.RedisBudgetDefault and
	// wire.DiskBudgetDefault.
	RedisBudget, DiskBudget uint64
	// CacheBytes is the size of the database's cache in memory; see database.Config.CacheBytes.
	CacheBytes int
	// SummaryBytes bounds the node's summaries of logins; see database.Config.SummaryBytes.
	SummaryBytes int
	// FileLimit is how many file descriptors the process may have, or 0 if that is unknown.
	FileLimit int
	// Birth, if set, is called on the first leader of a new cluster, with the cluster's id. It returns further commands
	// for the cluster's first log entry. It is not called when a cell is added to an existing cluster.
	Birth func(clusterID []byte) ([]*wire.Command, error)
	// Lease is the duration of workers' leases. The first leader commits it to
	// the replicated state. 0 selects the default.
	Lease time.Duration
	// ConfirmedReads disables the leader's lease for reads without an owner. While this node leads, it then asks a
	// majority whether it still leads before it answers each batch of such reads.
	ConfirmedReads bool
	// TrustClocks makes log time jump by whatever the clocks show, without an operator's decision.
	TrustClocks bool
	// OnIsolated, if set, is called when this node cuts its connections because
	// its disk hangs, and while it is cut off from a working majority. Local
	// proposals may get no result until the fault ends.
	// It must not block.
	OnIsolated func()
	// BeforeApply is group.Config.BeforeApply.
	BeforeApply func()
	// Awake measures the silence of others, and should leave out the pauses of this process (env.AwakeClock). nil: Clock.
	Awake env.Stopwatch
	// Log may be nil. OnFatal is called at most once, on its own goroutine, when
	// this node must stop: its disk hangs or fails, or its state belongs to
	// another cluster. The process should then exit. If OnFatal is nil, the node
	// panics instead.
	Log     *slog.Logger
	OnFatal func(error)

	targetGiven bool // TargetVoters was set explicitly
	// level is the feature level of a new cluster, or 0 for that of this build. Only tests set it.
	level uint32
	// log decides when a snapshot is taken, and how much of the Raft log is kept. withDefaults sets it.
	log group.LogLimits
}

// withDefaults returns a copy of c with defaults filled in, or an error that lists all
// invalid fields.
func (c Config) withDefaults() (Config, error) {
	var faults []string
	need := func(ok bool, fault string) {
		if !ok {
			faults = append(faults, fault)
		}
	}
	need(c.ID != "", "ID is empty: take it from datadir.DirLock.LoadOrCreateIdentity")
	need(c.Name != "", "Name is empty")
	need(c.Dir != "", "Dir is empty")
	_, port, err := net.SplitHostPort(c.Advertise)
	need(err == nil && port != "" && port != "0", "Advertise must be host:port as other nodes reach it")
	need(c.Expect >= 0, "Expect must not be negative")
	need(c.Expect > 0 || len(c.Join) > 0, "either Expect or Join is needed")
	need(c.TargetVoters >= 0, "TargetVoters must not be negative")
	need(c.Mgmt != nil, "Mgmt is missing")
	need(c.Peers != nil, "Peers is missing")
	need(c.Services != nil, "Services is missing")
	need(c.RaftDial != nil, "RaftDial is missing")
	t, err := c.Profile.Timings()
	need(err == nil, wire.CodeOf(err).Label()+" profile: use local, lan or wan")
	c.Timings = cmp.Or(c.Timings, t)
	need(c.Timings.Lease <= c.Timings.Heartbeat, "Timings.Lease must be at most Heartbeat")
	need(c.Timings.Election >= c.Timings.Heartbeat, "Timings.Election must be at least Heartbeat")
	if len(faults) > 0 {
		return c, wire.Errorf(wire.Code_BAD_REQUEST, "the cluster's configuration is wrong; %s", strings.Join(faults, "; "))
	}
	if c.targetGiven = c.TargetVoters > 0; !c.targetGiven {
		c.TargetVoters = max(VotersMin, c.Expect)
	}
	if c.ReplaceAfter == 0 {
		c.ReplaceAfter = ReplaceAfterDefault
	}
	if c.Clock == nil {
		c.Clock = env.OSClock{}
	}
	if c.Disk == nil {
		c.Disk = raftlog.WALDisk{}
	}
	if tuned, ok := c.Disk.(statedb.TunedDisk); ok {
		c.log = tuned.LogLimits()
	}
	if c.log == (group.LogLimits{}) {
		c.log = group.LogLimitsFor(raftlog.DiskBytes(c.Dir))
	}
	if c.RedisBudget == 0 {
		c.RedisBudget = wire.RedisBudgetDefault
	}
	if c.Log == nil {
		c.Log = slog.New(slog.DiscardHandler)
	}
	if c.OnFatal == nil {
		c.OnFatal = func(err error) { panic(err) }
	}
	return c, nil
}
