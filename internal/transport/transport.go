// Package transport adds to hashicorp/raft's transport what a cluster needs of it:
// connections that are authenticated and bounded, servers that are found by their id at
// any of their addresses, and requests that suit slow links, restarted servers and servers
// that are away.
package transport

import (
	"context"
	"net"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
)

const (
	// MaxAppendEntries is raft's limit of entries in one request.
	MaxAppendEntries = 64
	// RequestBytesMax bounds one inbound raft request other than a snapshot: a full
	// AppendEntries of ordinary entries, or several of the largest. (What is sent is
	// less: portionBytesMax.)
	RequestBytesMax = MaxAppendEntries*(wire.EntryBytesMax+4096) + 8*wire.EntryBytesMax

	// connsMax bounds the inbound connections: each server needs about four (pipeline,
	// heartbeat, votes, a snapshot), and reconnects briefly double that.
	connsMax = 512
	// backlog is how many accepted connections wait for raft to take them.
	backlog = 64
	// inFlight bounds the AppendEntries under way to one follower. There are seldom more
	// than two entries to send, but raft 1.8's pipeline needs the room: a leader that
	// steps down stops reading answers, and with the default of 2 the goroutine that sends
	// the next request then waits for ever for a place, which holds up Shutdown until its
	// limit.
	inFlight = 64
	// connsKept bounds the connections that raft keeps to one server for later.
	connsKept = 4
)

// Config is what a Transport needs to know. All fields are required.
type Config struct {
	// Self is the address that this server states, and Addresses returns it, or what
	// Address returns for the id of another one.
	Self      string
	Addresses raft.ServerAddressProvider
	// Dial makes an authenticated connection to the raft port at an address.
	Dial func(ctx context.Context, addr string) (net.Conn, error)
	// Members returns what this server knows of its cluster, and Refused is called when
	// another server was refused for it.
	Members func() Members
	Refused func(error)
	// Synced waits until this server has the entry at index on its disk, or until ended
	// is closed. Raft learns that others have an entry only then.
	Synced func(index uint64, ended <-chan struct{}) error
	// Leads reports whether this server leads in term, and to is one of its servers.
	Leads func(to raft.ServerID, term uint64) bool
	// Applied returns raft's applied index, and Compacted the last index of the newest snapshot
	// that the state machine includes.
	Applied, Compacted func() uint64

	Clock     env.Clock
	RPC       time.Duration // for a request to be sent and answered
	Heartbeat time.Duration // raft's heartbeat timeout
	Log       hclog.Logger
}

// Transport is a raft.Transport between the servers of one cluster.
type Transport struct {
	*patientTransport
	streams *streamLayer
	gone    map[raft.ServerID][]*raftConn // as of the last Tidy
}

// New returns a transport, which waits for no other server after ctx has ended. Close it.
func New(ctx context.Context, c Config) *Transport {
	streams := newStreamLayer(c.Self, c.RPC, c.Dial, c.Members, c.Refused)
	var t raftNetwork = raft.NewNetworkTransportWithConfig(&raft.NetworkTransportConfig{
		Stream: streams, ServerAddressProvider: c.Addresses, MaxPool: connsKept, Timeout: c.RPC, Logger: c.Log, MaxRPCsInFlight: inFlight,
	})
	t = newInboundGuard(t, c)
	t = portions{t}
	t = repeatedVotes{t, c.Clock, c.Heartbeat}
	t = syncedTransport{t, ctx, c.Synced}
	return &Transport{streams: streams, patientTransport: &patientTransport{
		raftNetwork: t, ctx: ctx, clock: c.Clock, look: c.Heartbeat, wanted: c.Leads, away: map[raft.ServerID]absence{},
	}}
}

// Handle serves an inbound connection until it is closed, and closes it.
func (t *Transport) Handle(c net.Conn) { t.streams.handle(c) }

// Isolate cuts this server off from raft, or lets it back. Each call with true needs one
// with false.
func (t *Transport) Isolate(on bool) { t.streams.isolate(on) }

// Tidy ends the connections to servers that have left the cluster. Raft would keep them, with their
// buffers, for as long as this process runs. The first call that finds a server gone leaves it the
// time to get its last entries. Calls must not overlap.
func (t *Transport) Tidy() {
	before := t.gone
	t.gone = t.streams.toGone()
	for id, conns := range t.gone {
		if before[id] == nil {
			continue
		}
		for _, rc := range conns {
			_ = rc.Close()
		}
		for range connsKept { // raft drops a connection when a request fails on it
			_ = t.raftNetwork.AppendEntries(id, Address(id), &raft.AppendEntriesRequest{}, &raft.AppendEntriesResponse{})
		}
	}
}

// Away reports whether a heartbeat of term to a server failed, and none was answered since.
func (t *Transport) Away(to raft.ServerID, term uint64) bool { return t.isAway(to, term) != nil }
