package transport

import (
	"io"
	"sync"
	"sync/atomic"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/baton-cluster/baton/cluster/raftlog"
)

// inboundGuard checks the requests of other servers before raft sees them. Raft installs every snapshot
// that it is sent, and discards its log for it. A snapshot that is delayed or repeated would take
// the state machine back, and lose entries that this server has acknowledged.
type inboundGuard struct {
	raftNetwork
	// applied returns raft's applied index, and compacted the last index of the newest snapshot.
	applied, compacted func() uint64
	pauseSnapshots     func() (resume func(), ok bool)
	space              DiskSpace // nil: all fits
	log                hclog.Logger

	appends   <-chan raft.RPC // the requests of append streams
	onPreVote func(*raft.RequestPreVoteRequest)
	mustYield func(raft.ServerID) bool // nil: nobody must
	mayStand  func(raft.ServerID) bool
	isBehind  func(raftlog.Position) bool
	voters    func() []string
	copy      copyCheck
	onLeader  func(term uint64, id raft.ServerID)

	position      func() (term, lastIndex uint64)
	heartbeats    chan raft.RPC // holds a heartbeat that was answered, until raft takes it
	lastHeartbeat atomic.Pointer[Heartbeat]

	checked chan raft.RPC
	closed  chan struct{}
	closing sync.Once
	running sync.WaitGroup
}

func newInboundGuard(
	t raftNetwork,
	appends <-chan raft.RPC,
	onPreVote func(*raft.RequestPreVoteRequest),
	check copyCheck,
	c Config,
) *inboundGuard {
	g := &inboundGuard{
		raftNetwork: t, applied: c.Applied, compacted: c.Compacted, pauseSnapshots: c.PauseSnapshots, space: c.DiskSpace, log: c.Log,
		appends: appends, onPreVote: onPreVote, mustYield: c.MustYield, checked: make(chan raft.RPC), closed: make(chan struct{}),
		mayStand: c.MayStand, isBehind: c.IsBehind, voters: c.Voters,
		copy: check, onLeader: c.OnLeader, position: c.Position, heartbeats: make(chan raft.RPC, 1),
	}
	g.lastHeartbeat.Store(&Heartbeat{})
	g.running.Go(g.run)
	return g
}

func (g *inboundGuard) Consumer() <-chan raft.RPC { return g.checked }

func (g *inboundGuard) Close() error {
	g.closing.Do(func() { close(g.closed) })
	err := g.raftNetwork.Close()
	g.running.Wait()
	return err
}

func (g *inboundGuard) run() {
	for {
		var rpc raft.RPC
		select {
		case rpc = <-g.raftNetwork.Consumer():
		case rpc = <-g.appends:
		case rpc = <-g.heartbeats:
		case <-g.closed:
			return
		}
		switch req := rpc.Command.(type) {
		case *raft.InstallSnapshotRequest:
			g.handleSnapshot(rpc, req)
		case *raft.AppendEntriesRequest:
			g.onLeader(req.Term, raft.ServerID(req.ID))
			trimAppend(req, g.compacted())
			g.deliverIfFits(rpc, req.Entries)
		case *raft.RequestPreVoteRequest:
			g.handlePreVote(rpc, req)
		case *raft.RequestVoteRequest:
			g.handleVote(rpc, req)
		case *raft.TimeoutNowRequest:
			g.handleTimeoutNow(rpc, req)
		default:
			g.deliver(rpc)
		}
	}
}

func (g *inboundGuard) deliver(rpc raft.RPC) {
	select {
	case g.checked <- rpc:
	case <-g.closed:
	}
}

// ask delivers a request, and waits for raft's response. It reports false if the transport was closed.
func (g *inboundGuard) ask(command any, data io.Reader) (raft.RPCResponse, bool) {
	responses := make(chan raft.RPCResponse, 1)
	g.deliver(raft.RPC{Command: command, Reader: data, RespChan: responses})
	select {
	case r := <-responses:
		return r, true
	case <-g.closed:
		return raft.RPCResponse{}, false
	}
}

func (g *inboundGuard) deliverIfFits(rpc raft.RPC, entries []*raft.Log) {
	if g.fitsEntries(entries) {
		g.deliver(rpc)
	} else {
		rpc.Respond(nil, ErrNoSpace)
	}
}

func (g *inboundGuard) fitsEntries(entries []*raft.Log) bool {
	if g.space == nil || len(entries) == 0 {
		return true
	}
	bytes := 0
	for _, e := range entries {
		bytes += len(e.Data)
	}
	return g.space.FitsEntries(uint64(bytes))
}

// handleSnapshot delivers a snapshot only if this server lacks its last entry. Otherwise it
// reports success without installing it, so that the leader continues with the entries after it.
func (g *inboundGuard) handleSnapshot(rpc raft.RPC, req *raft.InstallSnapshotRequest) {
	probed, ok := g.probeForSnapshotEnd(req)
	if !ok {
		return
	}
	applied := g.applied()
	if !probed.Success && req.LastLogIndex > applied {
		g.installSnapshot(rpc, req)
		return
	}
	g.log.Info("skipping a snapshot whose entries this server has already", "index", req.LastLogIndex, "applied", applied)
	g.running.Go(func() {
		_, err := io.Copy(io.Discard, rpc.Reader)
		rpc.Respond(&raft.InstallSnapshotResponse{RPCHeader: probed.RPCHeader, Term: probed.Term, Success: probed.Term == req.Term}, err)
	})
}

// installSnapshot delivers the leader's snapshot, and keeps this server from taking its own meanwhile. Raft 1.8.0 treats
// whichever snapshot finishes last as the newest. If that were the older local one, its last index would go back.
func (g *inboundGuard) installSnapshot(rpc raft.RPC, req *raft.InstallSnapshotRequest) {
	if g.space != nil && !g.space.FitsCatchUp(uint64(req.Size)) {
		rpc.Respond(nil, ErrNoSpace)
		return
	}
	resume, ok := g.pauseSnapshots()
	if !ok {
		rpc.Respond(nil, errTakingSnapshot)
		return
	}
	defer resume()
	if r, ok := g.ask(req, rpc.Reader); ok {
		rpc.Respond(r.Response, r.Error)
	}
}

// probeForSnapshotEnd sends raft an empty request that follows the snapshot's last entry. It
// succeeds if the log holds that entry. Raft also checks the leader's term, and finishes all
// earlier requests first. probe reports false if the transport was closed.
func (g *inboundGuard) probeForSnapshotEnd(req *raft.InstallSnapshotRequest) (*raft.AppendEntriesResponse, bool) {
	r, ok := g.ask(&raft.AppendEntriesRequest{
		RPCHeader: req.RPCHeader, Term: req.Term, PrevLogEntry: req.LastLogIndex, PrevLogTerm: req.LastLogTerm,
	}, nil)
	if resp, isResponse := r.Response.(*raft.AppendEntriesResponse); isResponse {
		return resp, true
	}
	return &raft.AppendEntriesResponse{}, ok // raft rejects the snapshot for the same reason
}

// trimAppend removes the entries up to compacted from a request. They are committed, and so equal
// to the leader's, but raft would reject the request because it cannot read them.
//
// It also lowers the commit index to the end of the request, as the Raft paper does: entries of
// this log beyond that have not been compared with the leader's.
func trimAppend(req *raft.AppendEntriesRequest, compacted uint64) {
	req.LeaderCommitIndex = min(req.LeaderCommitIndex, req.PrevLogEntry+uint64(len(req.Entries)))
	if req.PrevLogEntry > compacted {
		return
	}
	req.Entries = req.Entries[min(compacted-req.PrevLogEntry, uint64(len(req.Entries))):]
	req.PrevLogEntry, req.PrevLogTerm = 0, 0
}
