package transport

import (
	"context"
	"sync"

	"github.com/hashicorp/raft"
)

// syncedFunc waits until this server has an entry on its disk, or until ended is closed.
type syncedFunc func(index uint64, ended <-chan struct{}) error

// syncedTransport delays AppendEntries responses until the leader has synced
// the same entries to its own disk.
type syncedTransport struct {
	raftNetwork
	ctx      context.Context // cancels delayed responses
	synced   syncedFunc
	progress *progress
}

func (t syncedTransport) AppendEntries(
	to raft.ServerID,
	addr raft.ServerAddress,
	req *raft.AppendEntriesRequest,
	resp *raft.AppendEntriesResponse,
) error {
	if err := t.raftNetwork.AppendEntries(to, addr, req, resp); err != nil {
		return err
	}
	t.progress.record(to, req, resp)
	return t.synced(lastIndex(req), t.ctx.Done())
}

func (t syncedTransport) AppendEntriesPipeline(to raft.ServerID, addr raft.ServerAddress) (raft.AppendPipeline, error) {
	pipeline, err := t.raftNetwork.AppendEntriesPipeline(to, addr)
	if err != nil {
		return nil, err
	}
	p := &syncedPipeline{AppendPipeline: pipeline, synced: t.synced, ready: make(chan raft.AppendFuture), ended: make(chan struct{})}
	p.to, p.progress = to, t.progress
	p.relays.Go(p.forwardSyncedResults)
	return p, nil
}

// lastIndex returns the index of the last entry of req, or 0 if it has none.
func lastIndex(req *raft.AppendEntriesRequest) uint64 {
	if n := len(req.Entries); n > 0 {
		return req.Entries[n-1].Index
	}
	return 0
}

type syncedPipeline struct {
	raft.AppendPipeline
	synced syncedFunc
	ready  chan raft.AppendFuture
	ended  chan struct{}
	relays sync.WaitGroup

	to       raft.ServerID
	progress *progress
}

func (p *syncedPipeline) Consumer() <-chan raft.AppendFuture { return p.ready }

func (p *syncedPipeline) Close() error {
	close(p.ended)
	err := p.AppendPipeline.Close()
	p.relays.Wait()
	return err
}

func (p *syncedPipeline) forwardSyncedResults() {
	for {
		select {
		case f := <-p.AppendPipeline.Consumer():
			if p.progress != nil && f.Error() == nil {
				p.progress.record(p.to, f.Request(), f.Response())
			}
			if p.synced(lastIndex(f.Request()), p.ended) != nil {
				continue // this server is stopping; keep draining until raft has stopped
			}
			select {
			case p.ready <- f:
			case <-p.ended:
				return
			}
		case <-p.ended:
			return
		}
	}
}
