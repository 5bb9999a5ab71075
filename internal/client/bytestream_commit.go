package client

import (
	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/wire"
)

// gotCommit makes the call that a handler's Commit has requested, once. The
// owner repeats the request when the stream has a new link.
func (b *ByteStream) gotCommit(m *wire.StreamCommit) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.ended != nil || proto.Equal(b.commit, m) {
		return
	}
	b.commit = m
	b.r.client.wg.Go(func() { b.callCommit(m) })
}

// callCommit calls until there is an outcome, which the owner learns by itself.
// A repeated call is harmless: it gets the outcome of the first.
func (b *ByteStream) callCommit(m *wire.StreamCommit) {
	payload, err := proto.Marshal(m)
	for err == nil && b.ctx.Err() == nil && b.isLatestCommit(m) {
		if _, err = b.r.self.Call(b.ctx, wire.StreamCommitMethod, payload); wire.CodeOf(err) == wire.Code_DEADLINE_EXCEEDED {
			err = nil
			continue
		}
		return
	}
}

// isLatestCommit reports whether m is the handler's latest commit request.
func (b *ByteStream) isLatestCommit(m *wire.StreamCommit) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.commit == m
}
