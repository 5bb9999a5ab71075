package server

import (
	"context"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/rpcnet/peer"
	"github.com/baton-cluster/baton/store/state"
)

// callReads passes the reads of one message on a back end's socket to the leader of this cell.
var callReads = peer.Method[*wire.UnownedReadsReq, *wire.UnownedReadsResp]{
	Name:     "session.reads",
	ServedBy: peer.NodeOfOwnCell,
	Lane:     peer.SessionLane,
	IsRead:   func(*wire.UnownedReadsReq) bool { return true },
}

const (
	// readsTimeout bounds that call. The back end has repeated its requests by then.
	readsTimeout = time.Second
	// readsBytesMax is the size of the responses after which the leader leaves the remaining reads unanswered.
	readsBytesMax = 1 << 20
)

// leasedReads implements httpapi.LeasedReads.
type leasedReads struct{ n *Node }

func (r leasedReads) ReadAtOnce(req *wire.UnownedReq) *wire.UnownedResp {
	if req.GetLogin() != nil {
		return r.n.logins.ReadAsLeader(req)
	}
	return r.n.worker.NodeCalls().ReadAtOnce(req)
}

func (r leasedReads) readConfirmed(req *wire.UnownedReq) *wire.UnownedResp {
	if req.GetLogin() != nil {
		return r.n.logins.ReadConfirmed(req)
	}
	return r.n.worker.NodeCalls().ReadConfirmed(req)
}

func (r leasedReads) MayBeLeased(req *wire.UnownedReq) (may bool) {
	r.n.cluster.FSM().View(func(st *state.Reader) {
		_, isHere := st.Cells().CellOf(req.GetSession())
		may = isHere && st.UsesLeaderLease()
	})
	if !may || r.n.tuning().ConfirmedReads(r.n.cfg.ConfirmedReads) {
		return false
	}
	return req.GetLogin() != nil || r.n.worker.NodeCalls().MayNeedNoOwner(req, false)
}

func (r leasedReads) ReadTogether(ctx context.Context, reqs []*wire.UnownedReq) []*wire.UnownedResp {
	route, local, addr := r.n.cluster.LeaderRoute()
	ctx, cancel := context.WithTimeout(ctx, readsTimeout)
	defer cancel()
	defer context.AfterFunc(route, cancel)()
	var resp *wire.UnownedReadsResp
	// After an error, each read goes the ordinary way, which retries.
	req := &wire.UnownedReadsReq{Reads: reqs}
	if local {
		resp, _ = r.serve(ctx, req)
	} else if addr != "" {
		resp, _ = callReads.Call(ctx, r.n.peers, addr, req)
	}
	return resp.GetAnswers()
}

// serve answers what the leader can read under its lease, which it first renews if that has run out. Between distant nodes the
// new lease has run out too when the confirmation arrives. The confirmation itself then suffices: it began after the reads.
func (r leasedReads) serve(ctx context.Context, req *wire.UnownedReadsReq) (*wire.UnownedReadsResp, error) {
	isConfirmed := r.n.cluster.IsLeader() && !r.n.cluster.Keyspace().HasLease()
	if isConfirmed {
		if err := r.n.worker.Router().CatchUpPassively(ctx); err != nil {
			return nil, err
		}
	}
	resp, bytes := &wire.UnownedReadsResp{}, 0
	for _, read := range req.GetReads() {
		answer := r.ReadAtOnce(read)
		if answer == nil && isConfirmed {
			answer = r.readConfirmed(read)
		}
		if answer == nil {
			answer = &wire.UnownedResp{}
		}
		resp.Answers = append(resp.Answers, answer)
		if bytes += proto.Size(answer); bytes > readsBytesMax {
			break
		}
	}
	return resp, nil
}
