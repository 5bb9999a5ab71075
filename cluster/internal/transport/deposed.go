package transport

import (
	"github.com/hashicorp/raft"

	"github.com/baton-cluster/baton/internal/wire"
)

// Raft builds an append on a goroutine of its own, and reads the entries after their predecessor. If the next leader
// rewrites the log in between, the request joins the predecessor of one log to the entries of another, and a follower that
// is still in the old term accepts it. A log is rewritten only after its server's term has risen, so a request is sound if
// the term is unchanged after it was built.

var errDeposed = wire.Errorf(wire.Code_NOT_LEADER, "this server has left the term of its request")

// checkOutbound returns errDeposed if this server must not send req any more.
func (t *Transport) checkOutbound(req *raft.AppendEntriesRequest) error {
	if term, _ := t.inbound.position(); term > req.Term {
		return errDeposed
	}
	t.inbound.onLeader(req.Term, raft.ServerID(req.ID))
	return nil
}

// AppendEntries implements raft.Transport.
func (t *Transport) AppendEntries(
	to raft.ServerID,
	addr raft.ServerAddress,
	req *raft.AppendEntriesRequest,
	resp *raft.AppendEntriesResponse,
) error {
	if err := t.checkOutbound(req); err != nil {
		return err
	}
	return t.holdingTransport.AppendEntries(to, addr, req, resp)
}

// AppendEntriesPipeline implements raft.Transport.
func (t *Transport) AppendEntriesPipeline(to raft.ServerID, addr raft.ServerAddress) (raft.AppendPipeline, error) {
	pipeline, err := t.holdingTransport.AppendEntriesPipeline(to, addr)
	if err != nil {
		return nil, err
	}
	return checkedPipeline{pipeline, t}, nil
}

type checkedPipeline struct {
	raft.AppendPipeline
	transport *Transport
}

func (p checkedPipeline) AppendEntries(req *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) (raft.AppendFuture, error) {
	if err := p.transport.checkOutbound(req); err != nil {
		return nil, err
	}
	return p.AppendPipeline.AppendEntries(req, resp)
}
