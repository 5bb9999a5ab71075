package restore

import (
	"context"
	"sync"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/internal/wire"
)

// batchBytesMax bounds the pages and revocations in one request, apart from those of its last step.
const batchBytesMax = 128 << 10

// stepper is an admin.Client or a batcher.
type stepper interface {
	BeginRestore(context.Context, admin.RestoreRequest) (admin.RestoreRef, error)
	EndRestore(context.Context, admin.RestoreEnd) (restored bool, _ error)
}

// stepperOf returns the batcher for a line of an import. A session from a backup gets its own records in the audit log.
func (r *Restorer) stepperOf(s *Session) stepper {
	if s.Line != 0 {
		return r.batch
	}
	return r.to
}

// batcher sends the steps of concurrent restores together, one request at a time. Each step may be repeated. So a step that the
// batch leaves undecided is simply sent again by itself, with the same nonce.
type batcher struct {
	to *admin.Client
	// turn is held by the caller who sends the next request.
	turn chan struct{}
	// isUnknown is set once a node has turned out not to have the method. It needs the turn.
	isUnknown bool

	mu      sync.Mutex
	waiting []*batchedStep
}

type batchedStep struct {
	admin.RestoreStep
	ctx    context.Context
	result chan *admin.RestoreResult // gets nil if the step is undecided
}

func newBatcher(to *admin.Client) *batcher { return &batcher{to: to, turn: make(chan struct{}, 1)} }

// BeginRestore is that of admin.Client.
func (b *batcher) BeginRestore(ctx context.Context, req admin.RestoreRequest) (admin.RestoreRef, error) {
	switch res := b.send(ctx, admin.RestoreStep{Begin: &req}); {
	case res != nil && res.Code == wire.Code_OK:
		return res.Ref, nil
	case res != nil && res.Code == wire.Code_SESSION_EXISTS:
		return admin.RestoreRef{}, &wire.Error{Code: res.Code, Message: res.Message}
	}
	return b.to.BeginRestore(ctx, req)
}

// EndRestore is that of admin.Client.
func (b *batcher) EndRestore(ctx context.Context, req admin.RestoreEnd) (restored bool, _ error) {
	if res := b.send(ctx, admin.RestoreStep{End: &req}); res != nil && res.Code == wire.Code_OK {
		return res.Restored, nil
	}
	return b.to.EndRestore(ctx, req)
}

// send returns nil if the step is undecided.
func (b *batcher) send(ctx context.Context, step admin.RestoreStep) *admin.RestoreResult {
	own := &batchedStep{step, ctx, make(chan *admin.RestoreResult, 1)}
	b.mu.Lock()
	b.waiting = append(b.waiting, own)
	b.mu.Unlock()
	for {
		select {
		case res := <-own.result:
			return res
		case <-ctx.Done():
			return nil
		case b.turn <- struct{}{}:
			if len(own.result) == 0 {
				b.sendWaiting(ctx)
			}
			<-b.turn
		}
	}
}

func (b *batcher) sendWaiting(ctx context.Context) {
	batch := b.takeWaiting()
	var results []admin.RestoreResult
	if len(batch) > 0 && !b.isUnknown {
		steps := make([]admin.RestoreStep, len(batch))
		for i, s := range batch {
			steps[i] = s.RestoreStep
		}
		var err error
		if results, err = b.to.RestoreMany(ctx, steps); wire.CodeOf(err) == wire.Code_UNKNOWN_METHOD {
			b.isUnknown = true
		}
	}
	for i, s := range batch {
		if len(results) == len(batch) {
			s.result <- &results[i]
		} else {
			s.result <- nil
		}
	}
}

// takeWaiting returns the steps of the next request. It drops those whose callers have given up.
func (b *batcher) takeWaiting() (batch []*batchedStep) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for bytes := 0; len(b.waiting) > 0 && len(batch) < admin.RestoreStepsMax && bytes < batchBytesMax; b.waiting = b.waiting[1:] {
		if s := b.waiting[0]; s.ctx.Err() == nil {
			batch = append(batch, s)
			bytes += sizeOf(s.End)
		}
	}
	return batch
}

// sizeOf estimates the variable part of an end, which may be nil.
func sizeOf(end *admin.RestoreEnd) (bytes int) {
	if end == nil {
		return 0
	}
	for _, page := range end.LastPages {
		bytes += len(page) + wire.EntryOverheadBytes
	}
	return bytes + len(end.Revocations)*wire.IdentityBytesMax
}
