// Package transport wraps hashicorp/raft's network transport. It authenticates
// and limits connections, dials servers by id at any of their addresses, and
// adapts requests to slow links, restarted servers and unreachable servers.
// It also keeps a term to one leader where raft alone would not: see
// candidate.go, heartbeat.go, copy.go and deposed.go.
package transport

import (
	"context"
	"net"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/baton-cluster/baton/cluster/raftlog"
	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
)

const (
	// MaxAppendEntries is raft's limit of entries in one request.
	MaxAppendEntries = 64
	// RequestBytesMax bounds one inbound raft request other than a snapshot: a
	// full AppendEntries of ordinary entries, or several of the largest. Outbound
	// requests have a lower limit, appendBytesMax.
	RequestBytesMax = MaxAppendEntries*(wire.EntryBytesMax+4096) + 8*wire.EntryBytesMax

	// connsMax bounds the inbound connections: each server needs about four (pipeline,
	// heartbeat, votes, a snapshot), and reconnects briefly double that.
	connsMax = 512
	// backlog is how many accepted connections wait for raft to take them.
	backlog = 64
	// inFlight bounds the pipelined AppendEntries to one follower. There are
	// seldom more than two, but raft 1.8 needs the space: a leader that steps down
	// stops reading responses, and with the default of 2 the sending goroutine
	// then blocks forever, which delays Shutdown until its timeout.
	inFlight = 64
	// connsKept bounds raft's pool of idle connections to one server.
	connsKept = 4
)

// DiskSpace says whether this server's disk can take what a leader sends.
type DiskSpace interface {
	FitsEntries(bytes uint64) bool
	// FitsCatchUp is asked about a snapshot without which this server cannot follow the log.
	FitsCatchUp(snapshotBytes uint64) bool
}

// ErrNoSpace is the response to entries or a snapshot that would fill this server's disk. The leader sends them again
// within ten seconds.
var ErrNoSpace = wire.Errorf(wire.Code_UNAVAILABLE, "the server's disk has no room")

// errTakingSnapshot rejects the leader's snapshot while this server is writing its own. The leader retries.
var errTakingSnapshot = wire.Errorf(wire.Code_UNAVAILABLE, "the server is writing a snapshot of its own")

// Config configures a Transport. All fields but DiskSpace and MustYield are required.
type Config struct {
	// Self is this server's advertised address. Addresses returns Self for this
	// server's id, and Address(id) for any other.
	Self      string
	Addresses raft.ServerAddressProvider
	// Dial makes an authenticated connection to the raft port at an address.
	Dial func(ctx context.Context, addr string) (net.Conn, error)
	// Members returns this server's view of its cluster. Refused is called when a
	// preamble exchange with another server fails.
	Members func() Members
	Refused func(error)
	// Synced waits until this server has the entry at index on its disk, or until
	// ended is closed. Only then does raft get other servers' acknowledgements of
	// the entry.
	Synced func(index uint64, ended <-chan struct{}) error
	// Leads reports whether this server leads in term, and to is one of its servers.
	Leads func(to raft.ServerID, term uint64) bool
	// Voters returns the ids of the voters in raft's latest configuration.
	Voters func() []string
	// Position returns raft's term and the last index of its log.
	Position func() (term, lastIndex uint64)
	// OnLeader is called with the term and the sender of appends and heartbeats, inbound and outbound. It must not block.
	OnLeader func(term uint64, id raft.ServerID)
	// IsCopy reports whether this server may lack entries that it has acknowledged.
	IsCopy func() bool
	// IsBehind reports whether a log that ends at the given position is more up to date than this server's.
	IsBehind func(raftlog.Position) bool
	// MayStand reports whether this server starts an election at once when the given server, which may be itself, asks for that.
	MayStand func(asker raft.ServerID) bool
	// MustYield reports whether this server denies a candidate its pre-vote at present.
	MustYield func(candidate raft.ServerID) bool
	// Applied returns raft's applied index, and Compacted the last index of the newest snapshot
	// that the state machine includes.
	Applied, Compacted func() uint64
	// PauseSnapshots keeps this server from taking snapshots until resume is called. It reports false,
	// and does not wait, if the server is taking one.
	PauseSnapshots func() (resume func(), ok bool)
	DiskSpace      DiskSpace

	Clock     env.Clock
	RPC       time.Duration // timeout of one request
	Heartbeat time.Duration // raft's heartbeat timeout
	Log       hclog.Logger
}

// Transport is a raft.Transport between the servers of one cluster.
type Transport struct {
	*holdingTransport
	streams  *streamLayer
	inbound  *inboundGuard
	progress *progress
	gone     map[raft.ServerID][]*raftConn // as of the last CloseConnsToRemovedServers
}

// New returns a transport, which the caller must close. After ctx has ended, it
// no longer holds or delays requests.
func New(ctx context.Context, c Config) *Transport {
	streams := newStreamLayer(c.Self, c.RPC, c.Dial, c.Members, c.Refused)
	network := raft.NewNetworkTransportWithConfig(&raft.NetworkTransportConfig{
		Stream: streams, ServerAddressProvider: c.Addresses, MaxPool: connsKept, Timeout: c.RPC, Logger: c.Log, MaxRPCsInFlight: inFlight,
	})
	var t raftNetwork = &streamTransport{raftNetwork: network, layer: streams, dials: map[raft.ServerID]chan net.Conn{}}
	t = sizeLimiter{t}
	t = voteRetrier{t, c.Clock, c.Heartbeat}
	// The followers' timeouts for a lost leader differ by up to two heartbeat timeouts.
	preVotes := &preVoteRepeater{
		raftNetwork: t,
		ctx:         ctx,
		clock:       c.Clock,
		limit:       2 * c.Heartbeat,
		pending:     map[raft.ServerID]*pendingPreVote{},
	}
	check := copyCheck{network: t, isCopy: c.IsCopy, members: c.Members, voters: c.Voters}
	t = copyCandidate{newCandidateNamer(preVotes), check}
	inbound := newInboundGuard(t, streams.appends, preVotes.observePreVote, check, c)
	network.SetHeartbeatHandler(inbound.answerHeartbeat)
	followers := &progress{pacer: newFollowerPacer(c.Clock, c.Voters), last: map[raft.ServerID]response{}}
	t = syncedTransport{inbound, ctx, c.Synced, followers}
	t = pacedTransport{t, followers.pacer}
	return &Transport{streams: streams, inbound: inbound, progress: followers, holdingTransport: &holdingTransport{
		raftNetwork: t, ctx: ctx, clock: c.Clock, pollEvery: c.Heartbeat, wanted: c.Leads, away: map[raft.ServerID]absence{},
	}}
}

// Handle serves an inbound connection until it is closed, and closes it.
func (t *Transport) Handle(c net.Conn) { t.streams.serveInbound(c) }

// Traffic returns how many bytes this server has sent and received.
func (t *Transport) Traffic() uint64 { return t.streams.traffic.Load() }

// SetIsolated closes and blocks this server's raft connections, or allows them
// again. Each call with true needs a call with false.
func (t *Transport) SetIsolated(on bool) { t.streams.setIsolated(on) }

// CloseConnsToRemovedServers closes the connections to servers that have left the cluster, which raft
// would keep forever. It closes them on the second call that finds a server
// removed, so that the server can receive its last entries. Calls must not
// overlap.
func (t *Transport) CloseConnsToRemovedServers() {
	before := t.gone
	t.gone = t.streams.connsToRemoved()
	for id, conns := range t.gone {
		if before[id] == nil {
			continue
		}
		for _, rc := range conns {
			_ = rc.Close()
		}
		for range connsKept { // each failed request makes raft drop one pooled connection
			_ = t.raftNetwork.AppendEntries(id, Address(id), &raft.AppendEntriesRequest{}, &raft.AppendEntriesResponse{})
		}
	}
}

// LastHeartbeatFailed reports whether the latest heartbeat of term to a server failed.
func (t *Transport) LastHeartbeatFailed(to raft.ServerID, term uint64) bool {
	return t.recoveryChan(to, term) != nil
}
