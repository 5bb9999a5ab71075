package repair

import (
	"context"
	"io"
	"sync"
	"time"

	"github.com/hashicorp/raft"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/net/peer"
	"github.com/baton-cluster/baton/internal/wire"
)

// The peer calls with which a node fetches a snapshot to repair its database. Raft sends one only to a server that lacks entries.
var (
	methodOpenSnapshot = peer.Method[openSnapshotReq, *raft.SnapshotMeta]{Name: "snapshot.open", ServedBy: peer.NodeOfOwnCell}
	methodReadSnapshot = peer.Method[readSnapshotReq, *wrapperspb.BytesValue]{Name: "snapshot.read", ServedBy: peer.NodeOfOwnCell}
)

type openSnapshotReq struct {
	AtLeast uint64 `json:"at_least"` // the lowest Raft index that is of use
}

type readSnapshotReq struct {
	ID     string `json:"id"`
	Offset int64  `json:"offset"` // where the previous read has ended
}

const (
	chunkBytes = 256 << 10
	// transferTimeout bounds each call, and the time between two.
	transferTimeout = 30 * time.Second
)

// Source sends this node's newest snapshot, and its log, to other nodes. Each has at most one transfer.
type Source struct {
	snaps        raft.SnapshotStore
	log          Log
	takeSnapshot func() error // takes a new snapshot
	clock        env.Clock

	mu        sync.Mutex
	transfers map[string]*transfer // by node id; a transfer is not listed while it is read
	closed    bool
}

type transfer struct {
	stream io.ReadCloser
	next   readSnapshotReq
	left   int64
	expiry env.Timer
}

// NewSource returns a Source, which the caller closes. It calls takeSnapshot if the newest of snaps is too old for a node.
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

// keep lists a transfer until it is read again, or has timed out.
func (s *Source) keep(node string, o *transfer) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed || s.transfers[node] != nil {
		_ = o.stream.Close()
		return
	}
	s.transfers[node], o.expiry = o, s.clock.AfterFunc(transferTimeout, func() { s.end(node) })
}

// withdraw returns a node's transfer, or nil. The caller keeps it again, or closes its stream.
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

// remoteSnapshot reads the stream of another node's snapshot.
type remoteSnapshot struct {
	meta   *raft.SnapshotMeta
	fetch  func(readSnapshotReq) (*wrapperspb.BytesValue, error)
	offset int64  // of the end of chunk
	chunk  []byte // what Read has not returned yet
}

// openRemoteSnapshot opens a snapshot of the node at addr that has at least the Raft index atLeast.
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
