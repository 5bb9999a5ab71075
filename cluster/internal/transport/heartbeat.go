package transport

import (
	"time"

	"github.com/hashicorp/raft"
)

// Raft's fast path runs heartbeats beside its main loop, where they change the term and the state without a lock. A
// candidate then counts a late vote in a term in which it never stood (hashicorp/raft#695), or a heartbeat overwrites a
// higher term. A fast path for the present term alone has the same race, because the main loop may leave that term at any
// moment.
//
// But the main loop waits for the disk, the state machine and snapshots, and a leader whose heartbeats waited with it
// would step down. So the transport answers each heartbeat itself, and passes it to the main loop afterwards. The
// response binds nobody: the leader takes it only as a sign of life.

// Heartbeat describes a heartbeat that a server has received.
type Heartbeat struct {
	Term uint64
	At   time.Time // on the clock of raft's LastContact
}

// SetHeartbeatHandler keeps raft from installing its fast path.
func (*inboundGuard) SetHeartbeatHandler(func(raft.RPC)) {}

// answerHeartbeat runs on the goroutine of the heartbeat's connection, and does not wait for raft.
func (g *inboundGuard) answerHeartbeat(rpc raft.RPC) {
	req := rpc.Command.(*raft.AppendEntriesRequest)
	term, last := g.position()
	if req.Term >= max(term, g.lastHeartbeat.Load().Term) {
		g.onLeader(req.Term, raft.ServerID(req.ID))
		g.lastHeartbeat.Store(&Heartbeat{Term: req.Term, At: time.Now()})
		select {
		case g.heartbeats <- raft.RPC{Command: req, RespChan: make(chan raft.RPCResponse, 1)}:
		default: // raft is busy, and an earlier heartbeat waits for it
		}
	}
	rpc.Respond(&raft.AppendEntriesResponse{Term: term, LastLog: last, Success: req.Term == term}, nil)
}

// LastHeartbeat returns the latest heartbeat of the newest leader, or the zero value. Raft may not have seen it yet.
func (t *Transport) LastHeartbeat() Heartbeat { return *t.inbound.lastHeartbeat.Load() }
