package group

import (
	"context"
	"log/slog"
	"math"
	"net"
	"time"

	"github.com/hashicorp/raft"

	"github.com/baton-cluster/baton/cluster/internal/transport"
	"github.com/baton-cluster/baton/cluster/raftlog"
	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/rpcnet/peer"
	"github.com/baton-cluster/baton/rpcnet/probe"
)

// Config configures a Group. All fields are required unless a default is given.
type Config struct {
	// ID is this server's id in the Raft configuration.
	ID string
	// Advertise is the host:port at which other servers reach this server.
	Advertise string
	Dir       string
	Disk      raftlog.Disk
	// WasMember is true if this server has been in the group before. Open then fails if the disk holds no Raft state,
	// because the server may have forgotten a vote, and could vote twice in one term.
	WasMember bool
	// Copy, if set, says whether Dir holds a copy of this server's files that no leader has caught up yet.
	Copy    CopyMark
	Timings Timings
	// LogLimits decides when a snapshot is taken, and how much log is kept. The zero value selects the defaults.
	LogLimits LogLimits
	// DiskSpace reports the free space of the disk. If DiskSpace is nil, the disk never counts as low or full.
	DiskSpace DiskSpace

	// TargetVoters is the number of voters that this server maintains while it leads. If the leader finds more voters
	// than that, it maintains the higher (odd) number instead, unless TargetFixed is set.
	TargetVoters int
	TargetFixed  bool
	// ReplaceAfter is how long a voter must be dead before the leader gives its vote to another server. If ReplaceAfter
	// is negative, dead voters are never replaced automatically.
	ReplaceAfter time.Duration
	// ConfirmedReads disables the leader lease. Before the leader answers a read from its own replica, it then always
	// asks a majority of the voters whether it still leads.
	ConfirmedReads bool
	// BeforeApply, if set, is called before each log entry is applied. A simulation sleeps in it, so that a replica lags.
	BeforeApply func()
	// Tuning overrides TargetVoters, ReplaceAfter and ConfirmedReads. It may be nil.
	Tuning wire.TuningSource

	// Peers sends requests to other servers.
	Peers *peer.Peers
	// Services is where the group registers its handlers for the requests of other servers.
	Services *peer.Services
	RaftDial func(ctx context.Context, addr string) (net.Conn, error)
	// Members returns the cluster's id and the known addresses of each server. Raft's transport calls it to find a
	// server, and to refuse connections from other clusters.
	Members func() transport.Members
	// Find requests the status of the server at addr: its id, its last log index, whether it is willing to vote, and
	// the state of its disk.
	Find func(ctx context.Context, addr string) (*wire.FindResp, error)
	// Alive reports whether gossip considers the server with the given id alive. known is false if gossip has no
	// information about the server. If Alive is nil, all servers count as alive.
	Alive func(id string) (alive, known bool)
	// Probe, if set, dials addr to find out whether the machine there still responds. A voter probes the leader's
	// management address when it has had no message from the leader for the duration that ProbeAfter returns. A lost
	// leader is thus replaced before Raft's own timeout; see silence.go. ProbeAfter is required only if Probe is set.
	Probe      func(ctx context.Context, addr string) probe.Finding
	ProbeAfter func() time.Duration
	// Zone, if set, returns a server's failure zone, or "" if it is unknown. Votes are spread over the zones.
	Zone func(id string) string

	// Stopping, if set, reports whether this server is shutting down or leaving.
	Stopping func() bool

	// Track, if set, lets the caller observe which commands are pending. It is called before a proposal is queued, both
	// for this node's proposals and for those that followers forward to it. Track returns a callback that gets the
	// outcome in place of done, and that must call done.
	Track func(cmds []*wire.Command, done func([]*wire.Result, error)) func([]*wire.Result, error)
	// Screen, if set, is called on the leader with the commands of each batch, just before they are appended to the
	// log. It may replace elements of cmds, for example a large write by a copy without its data while disks are nearly
	// full. The proposer of a replaced command gets the result of the replacement.
	Screen func(cmds []*wire.Command)
	// CheckLevel, if set, returns UPGRADE_NOT_FINAL if the cluster's feature level forbids one of the commands of a
	// proposal or an entry. The leader calls it for each entry that it appends. The proposer calls it too, because the
	// leader may run an older build, which cannot tell what is new.
	CheckLevel func(cmds []*wire.Command) error
	// OldestUnarchived, if set, returns the index of the oldest entry that the continuous backup has yet to upload, or
	// math.MaxUint64 if the backup needs no entry. The log is not trimmed beyond that index, unless it would grow
	// larger than it may for a lagging follower (see LogLimits.bytesKept).
	OldestUnarchived func() uint64
	// OnDiskOpen, if set, is called when the log and the stable store are open, before Raft starts. hadState is true if
	// the disk held Raft state from an earlier run. If OnDiskOpen fails, Open reports the disk as damaged.
	OnDiskOpen func(log *raftlog.Log, stable raft.StableStore, hadState bool) error
	// OnElected, if set, is called when this server has become leader and has applied all earlier entries, before it
	// accepts proposals. OnElected may call commit to append commands as one entry and get their results. If OnElected
	// fails, it is called again until it succeeds or the leadership ends.
	OnElected func(r *Term, commit func([]*wire.Command) ([]*wire.Result, error)) error
	// OnIsolated, if set, is called when this server can no longer take part in the log although the other servers can,
	// so that its worker can give up its sessions. That happens when the server has cut its connections because its
	// disk hangs, or when its link with the leader fails in either direction (see package contact). OnIsolated may be
	// called repeatedly, and must not block.
	OnIsolated func()
	// Awake measures the silence of others, and should leave out the pauses of this process (env.AwakeClock). nil: Clock.
	Awake env.Stopwatch
	// OnFatal is called at most once, on its own goroutine, when this server must stop.
	OnFatal func(error)

	Clock env.Clock
	Log   *slog.Logger
}

func (cfg Config) withDefaults() Config {
	if cfg.LogLimits == (LogLimits{}) {
		cfg.LogLimits = defaultLogLimits
	}
	if cfg.DiskSpace == nil {
		cfg.DiskSpace = ampleSpace{}
	}
	if cfg.Screen == nil {
		cfg.Screen = func([]*wire.Command) {}
	}
	if cfg.CheckLevel == nil {
		cfg.CheckLevel = func([]*wire.Command) error { return nil }
	}
	if cfg.OldestUnarchived == nil {
		cfg.OldestUnarchived = func() uint64 { return math.MaxUint64 }
	}
	if cfg.Zone == nil {
		cfg.Zone = func(string) string { return "" }
	}
	if cfg.Stopping == nil {
		cfg.Stopping = func() bool { return false }
	}
	if cfg.Track == nil {
		cfg.Track = func(_ []*wire.Command, done func([]*wire.Result, error)) func([]*wire.Result, error) { return done }
	}
	if cfg.OnDiskOpen == nil {
		cfg.OnDiskOpen = func(*raftlog.Log, raft.StableStore, bool) error { return nil }
	}
	if cfg.Awake == nil {
		cfg.Awake = cfg.Clock
	}
	if cfg.OnIsolated == nil {
		cfg.OnIsolated = func() {}
	}
	if cfg.OnElected == nil {
		cfg.OnElected = func(*Term, func([]*wire.Command) ([]*wire.Result, error)) error { return nil }
	}
	return cfg
}
