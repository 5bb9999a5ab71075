package group

import (
	"context"
	"log/slog"
	"math"
	"net"
	"time"

	"github.com/hashicorp/raft"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/net/peer"
	"github.com/baton-cluster/baton/internal/net/probe"
	"github.com/baton-cluster/baton/internal/raft/raftlog"
	"github.com/baton-cluster/baton/internal/raft/transport"
	"github.com/baton-cluster/baton/internal/wire"
)

// Config configures a Group. All fields are required unless a default is given.
type Config struct {
	ID        string // of this server
	Advertise string // the host:port at which other servers reach this server
	Dir       string
	Disk      raftlog.Disk
	// WasMember reports that this server has been in the group before. Open then fails
	// if the log is empty: the server may have voted.
	WasMember bool
	Timings   Timings
	LogLimits LogLimits // zero: the defaults
	Room      Room      // nil: the disk always has room

	// TargetVoters is the number of voters to maintain while this server leads. Unless
	// TargetFixed is set, a group that has had more voters keeps their number.
	TargetVoters int
	TargetFixed  bool
	// ReplaceAfter is how long a voter must be dead before another server gets its vote.
	// Negative: never.
	ReplaceAfter time.Duration
	// ConfirmedReads disables the leader lease: a majority confirms each leader read.
	ConfirmedReads bool

	Peers    *peer.Peers    // sends requests to other servers
	Services *peer.Services // receives their requests
	RaftDial func(ctx context.Context, addr string) (net.Conn, error)
	// Members returns the servers that the transport may connect to or accept.
	Members func() transport.Members
	// Find requests the id, last log index and willingness to vote of the server at addr.
	Find func(ctx context.Context, addr string) (*wire.FindResp, error)
	// Alive returns gossip's view of a server. nil: there is no gossip.
	Alive func(id string) (alive, known bool)
	// Probe, if set, probes the leader's management address after ProbeAfter without a message from it. See silence.go.
	Probe      func(ctx context.Context, addr string) probe.Finding
	ProbeAfter func() time.Duration
	// Zone, if set, returns a server's failure zone, or "" if it is unknown. Votes are spread over the zones.
	Zone func(id string) string

	// Stopping, if set, reports whether this server is shutting down or leaving.
	Stopping func() bool

	// Track, if set, is called for each local or forwarded proposal before it is queued.
	// It returns the callback to use in place of done.
	Track func(cmds []*wire.Command, done func([]*wire.Result, error)) func([]*wire.Result, error)
	// Screen, if set, is called on the leader with the commands of each entry before it is appended. It may put other
	// commands into the slice, whose results the proposers then get.
	Screen func(cmds []*wire.Command)
	// OldestUnarchived, if set, returns the oldest entry that a backup still needs, or math.MaxUint64. The log keeps the entries
	// from there on, within the bound that it has for a follower.
	OldestUnarchived func() uint64
	// OnDiskOpen, if set, is called before Raft starts. An error is reported as a damaged disk.
	OnDiskOpen func(log *raftlog.Log, stable raft.StableStore, hadState bool) error
	// OnElected, if set, is called when a new leader has applied all earlier entries, and
	// before it accepts proposals. It may commit entries. It is retried until it succeeds.
	OnElected func(r *Term, commit func([]*wire.Command) ([]*wire.Result, error)) error
	// OnIsolated, if set, is called when this server takes no part in the log although others do: it has cut its
	// connections because its disk hangs, or it is cut off (see package contact). It must not block.
	OnIsolated func()
	// OnFatal is called at most once, on its own goroutine, when this server must stop.
	OnFatal func(error)

	Clock env.Clock
	Log   *slog.Logger
}

func (cfg Config) withDefaults() Config {
	if cfg.LogLimits == (LogLimits{}) {
		cfg.LogLimits = defaultLogLimits
	}
	if cfg.Room == nil {
		cfg.Room = ampleRoom{}
	}
	if cfg.Screen == nil {
		cfg.Screen = func([]*wire.Command) {}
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
	if cfg.OnIsolated == nil {
		cfg.OnIsolated = func() {}
	}
	if cfg.OnElected == nil {
		cfg.OnElected = func(*Term, func([]*wire.Command) ([]*wire.Result, error)) error { return nil }
	}
	return cfg
}
