package explore

import (
	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store"
)

// In a scope with batches, each move is a batch whose only session is the model's. The nodes and directors take the
// same steps. But the log checks no session at the beginning, and the session's end or reassignment aborts nothing (H10).

// asBatch converts the commands of a move. The nonce keeps the epoch, which the model's nodes read from the record.
func asBatch(s *store.Store, c *wire.Command) {
	if begin := c.GetBegin(); begin != nil {
		begin.Nonce = append(begin.Nonce, byte(begin.SourceEpoch))
		begin.Session, begin.SourceEpoch, begin.Sessions = "", 0, 1
	}
	if p := c.GetPivot(); p != nil {
		p.Batch = []*wire.BatchedPivot{{Session: session, Epoch: sourceEpochOf(s.Migration(p.Migration)), Change: p.Change, Warm: p.Warm}}
		p.Change, p.Warm = 0, nil
	}
}

func sourceEpochOf(m *wire.Migration) uint64 {
	if !m.IsBatch() {
		return m.GetSourceEpoch()
	}
	return uint64(m.Nonce[len(m.Nonce)-1])
}

// resultOfSession returns the result of a batch's pivot as that of its only session.
func resultOfSession(r *wire.Result) *wire.Result {
	if len(r.GetBatch()) == 0 {
		return r
	}
	own := proto.CloneOf(r.Batch[0])
	own.Migration = r.Migration
	return own
}
