package repair

import (
	"context"
	"io"
	"sync"
	"time"

	"github.com/hashicorp/raft"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/rpcnet/peer"
)

// The calls with which a damaged node fetches another node's snapshot: it opens the snapshot, and then reads it in
// chunks. Raft's own transfer cannot be used, because Raft sends a snapshot only to a server that lacks entries.
var (
	methodOpenSnapshot = peer.Method[openSnapshotReq, *raft.SnapshotMeta]{Name: "snapshot.open", ServedBy: peer.NodeOfOwnCell}
	methodReadSnapshot = peer.Method[readSnapshotReq, *wrapperspb.BytesValue]{Name: "snapshot.read", ServedBy: peer.NodeOfOwnCell}
)

type openSnapshotReq struct {
	// AtLeast is the log index that the snapshot must reach. The caller cannot use an older snapshot.
	AtLeast uint64 `json:"at_least"`
}

type readSnapshotReq struct {
	ID string `json:"id"`
	// Offset is the number of bytes of the snapshot that the caller has received. A snapshot is read only in order.
	Offset int64 `json:"offset"`
}

const (
	// chunkBytes is how many bytes of a snapshot or of log entries a Source puts into one response.
	chunkBytes = 256 << 10
	// transferTimeout limits each request for a snapshot or for log entries. A Source also closes an open snapshot if
	// the next request for it does not arrive within this time.
	transferTimeout = 30 * time.Second
)

// Source serves this node's newest snapshot and its log entries to other nodes that repair their databases. Each of
// those nodes can have one snapshot open at a time; opening another closes the first.
type Source struct {
	snaps        raft.SnapshotStore
	log          Log
	takeSnapshot func() error
	clock        env.Clock

	mu sync.Mutex
	// transfers holds the open snapshots, by the id of the node that fetches them. A request removes its transfer from
	// the map while it reads the disk, so that it need not hold mu.
	transfers map[string]*transfer
	closed    bool
}

// transfer is a snapshot that another node has opened, and has not read to its end yet.
type transfer struct {
	stream io.ReadCloser
	next   readSnapshotReq // the request that must come next
	left   int64           // bytes not sent yet
	expiry env.Timer       // closes the stream after transferTimeout without a request
}

// NewSource returns a Source that serves the snapshots in snaps and the entries of log. The Source calls takeSnapshot
// when another node needs a newer snapshot than snaps has. The caller must close the Source.
func NewSource(snaps raft.SnapshotStore, log Log, takeSnapshot func() error, clock env.Clock) *Source {
	return &Source{snaps: snaps, log: log, takeSnapshot: takeSnapshot, clock: clock, transfers: map[string]*transfer{}}
}

// RegisterPeerCalls lets other nodes read this node's snapshot and log.
func (s *Source) RegisterPeerCalls(services *peer.Services) {
	methodOpenSnapshot.Register(services, s.serveOpen)
	methodReadSnapshot.Register(services, s.serveRead)
	methodReadLog.Register(services, func(_ context.Context, from uint64) ([]raft.Log, error) { return readEntries(s.log, from) })
}

func (s *Source) serveOpen(ctx context.Context, req openSnapshotReq) (*raft.SnapshotMeta, error) {
	node := peer.CallerOf(ctx).Node
	s.end(node)
	listed, err := s.snaps.List()
	if err == nil && (len(listed) == 0 || listed[0].Index < req.AtLeast) {
		if err = s.takeSnapshot(); err == nil {
			listed, err = s.snaps.List()
		}
	}
	if err != nil {
		return nil, err
	}
	if len(listed) == 0 || listed[0].Index < req.AtLeast {
		return nil, wire.Errorf(wire.Code_RETRY, "it has not applied entry %d yet", req.AtLeast)
	}
	meta, stream, err := s.snaps.Open(listed[0].ID)
	if err == nil {
		s.keep(node, &transfer{stream: stream, next: readSnapshotReq{ID: meta.ID}, left: meta.Size})
	}
	return meta, err
}

func (s *Source) serveRead(ctx context.Context, req readSnapshotReq) (*wrapperspb.BytesValue, error) {
	node := peer.CallerOf(ctx).Node
	o := s.withdraw(node)
	if o == nil {
		return nil, wire.Errorf(wire.Code_RETRY, "the snapshot is no longer open")
	}
	chunk := make([]byte, min(o.left, chunkBytes))
	_, err := io.ReadFull(o.stream, chunk)
	if req != o.next {
		err = wire.Errorf(wire.Code_RETRY, "the snapshot is open at another place")
	}
	o.next.Offset, o.left = o.next.Offset+int64(len(chunk)), o.left-int64(len(chunk))
	if err != nil || o.left == 0 {
		_ = o.stream.Close()
	} else {
		s.keep(node, o)
	}
	return wrapperspb.Bytes(chunk), err
}

// keep stores o as the open transfer of the given node, and starts the timer that ends the transfer if no request
// follows. If the Source is closed, or the node has opened another transfer meanwhile, keep closes o instead.
func (s *Source) keep(node string, o *transfer) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed || s.transfers[node] != nil {
		_ = o.stream.Close()
		return
	}
	s.transfers[node], o.expiry = o, s.clock.AfterFunc(transferTimeout, func() { s.end(node) })
}

// withdraw removes the open transfer of the given node from the Source, stops its timer, and returns it. It returns nil
// if the node has no transfer. The caller must pass the transfer to Source.keep again, or close its stream.
func (s *Source) withdraw(node string) *transfer {
	s.mu.Lock()
	defer s.mu.Unlock()
	o := s.transfers[node]
	delete(s.transfers, node)
	if o != nil {
		o.expiry.Stop()
	}
	return o
}

func (s *Source) end(node string) {
	if o := s.withdraw(node); o != nil {
		_ = o.stream.Close()
	}
}

// Close ends all transfers, and refuses further ones.
func (s *Source) Close() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, o := range s.transfers {
		o.expiry.Stop()
		_ = o.stream.Close()
	}
	clear(s.transfers)
	s.closed = true
}

// remoteSnapshot is an io.Reader for another node's snapshot. It requests one chunk at a time.
type remoteSnapshot struct {
	meta   *raft.SnapshotMeta
	fetch  func(readSnapshotReq) (*wrapperspb.BytesValue, error)
	offset int64  // bytes fetched so far, including chunk
	chunk  []byte // fetched bytes that Read has not returned yet
}

// openRemoteSnapshot opens the newest snapshot of the node at addr for reading. The snapshot covers the log up to the
// index atLeast or further; the other node takes a new snapshot if necessary. The error is RETRY if that node has not
// applied that index yet. ctx also bounds all later reads.
func openRemoteSnapshot(ctx context.Context, peers *peer.Peers, addr string, atLeast uint64) (*remoteSnapshot, error) {
	call, cancel := context.WithTimeout(ctx, transferTimeout)
	defer cancel()
	meta, err := methodOpenSnapshot.Call(call, peers, addr, openSnapshotReq{atLeast})
	if err != nil {
		return nil, err
	}
	return &remoteSnapshot{meta: meta, fetch: func(req readSnapshotReq) (*wrapperspb.BytesValue, error) {
		call, cancel := context.WithTimeout(ctx, transferTimeout)
		defer cancel()
		return methodReadSnapshot.Call(call, peers, addr, req)
	}}, nil
}

func (b *remoteSnapshot) Read(p []byte) (int, error) {
	if len(b.chunk) == 0 {
		if b.offset >= b.meta.Size {
			return 0, io.EOF
		}
		resp, err := b.fetch(readSnapshotReq{b.meta.ID, b.offset})
		if err != nil {
			return 0, err
		}
		b.chunk, b.offset = resp.GetValue(), b.offset+int64(len(resp.GetValue()))
	}
	n := copy(p, b.chunk)
	b.chunk = b.chunk[n:]
	return n, nil
}
