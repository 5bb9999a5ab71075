package transport

import "github.com/hashicorp/raft"

// appendBytesMax bounds the entry bytes in one request, so that a link of one
// megabyte per second carries them within raft's timeout.
const appendBytesMax = 2 << 20

// sizeLimiter truncates AppendEntries requests to appendBytesMax. Raft limits
// only the number of entries, and 64 entries may have 64 MiB. Such a request
// would be rejected or time out, and raft would retry it forever. The remaining
// entries go in the next request, because raft continues after the last entry
// that was sent.
type sizeLimiter struct{ raftNetwork }

func (p sizeLimiter) AppendEntries(
	to raft.ServerID,
	addr raft.ServerAddress,
	req *raft.AppendEntriesRequest,
	resp *raft.AppendEntriesResponse,
) error {
	truncateEntries(req)
	return p.raftNetwork.AppendEntries(to, addr, req, resp)
}

func (p sizeLimiter) AppendEntriesPipeline(to raft.ServerID, addr raft.ServerAddress) (raft.AppendPipeline, error) {
	pipeline, err := p.raftNetwork.AppendEntriesPipeline(to, addr)
	if err != nil {
		return nil, err
	}
	return sizeLimitedPipeline{pipeline}, nil
}

type sizeLimitedPipeline struct{ raft.AppendPipeline }

func (p sizeLimitedPipeline) AppendEntries(req *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) (raft.AppendFuture, error) {
	truncateEntries(req)
	return p.AppendPipeline.AppendEntries(req, resp)
}

// truncateEntries shortens req to appendBytesMax, keeping at least one entry.
func truncateEntries(req *raft.AppendEntriesRequest) {
	bytes := 0
	for i, e := range req.Entries {
		if bytes += len(e.Data) + len(e.Extensions); bytes > appendBytesMax && i > 0 {
			req.Entries = req.Entries[:i]
			return
		}
	}
}
