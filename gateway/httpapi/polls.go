package httpapi

import (
	"context"
	"sync"

	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/worker/admission"
)

// pollKey is a stream's position in a session of another cell. Streams with the same key need the same view next.
type pollKey struct {
	session string
	after   wire.PushCursor
	access  uint64
}

// poll waits for the next view of a session. The streams that keep up with a session share one poll and its
// memory. A stream that is behind has its own poll until it has caught up.
type poll struct {
	key    pollKey
	cancel context.CancelFunc
	done   chan struct{} // closed when view or err is set
	view   *wire.SessionView
	err    error

	// polls.mu guards these.
	streams int
	payer   wire.CallerKey
	charged admission.Usage
}

// polls holds the polls that streams wait for, or whose views they still send.
type polls struct {
	views  *Views
	budget *admission.Budget

	mu    sync.Mutex
	byKey map[pollKey]*poll
}

// join returns the poll for a key, and starts it if necessary. cell and index are those of the caller's last
// view. The caller must call leave.
func (ps *polls) join(key pollKey, cell uint32, index uint64) *poll {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	p := ps.byKey[key]
	if p == nil {
		ctx, cancel := context.WithCancel(context.Background())
		p = &poll{key: key, cancel: cancel, done: make(chan struct{})}
		ps.byKey[key] = p
		go ps.run(
			ctx,
			p,
			&wire.SessionPoll{
				FirstEpoch: key.after.Life.FirstEpoch,
				Recovery:   key.after.Life.Recovery,
				After:      key.after.Seq,
				Access:     key.access,
				Cell:       cell,
				Index:      index,
			},
		)
	}
	p.streams++
	return p
}

func (ps *polls) run(ctx context.Context, p *poll, last *wire.SessionPoll) {
	defer close(p.done)
	for {
		p.view, p.err = ps.views.readWithRetries(ctx, &wire.SessionViewReq{Session: p.key.session, Poll: last})
		if p.err != nil || differsFromPoll(p.view, last) {
			return
		}
		last.Cell, last.Index = p.view.GetLocation().GetCell(), p.view.GetIndex()
	}
}

// take returns the result of a poll that is done. The first stream that has space in its budget is charged for
// a large view, because slow readers keep it in memory.
func (ps *polls) take(p *poll, who wire.CallerKey) (*wire.SessionView, error) {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	if p.err != nil || p.charged.Bytes > 0 {
		return p.view, p.err
	}
	if u := (admission.Usage{Bytes: proto.Size(p.view)}); u.Bytes > smallReplyBytes {
		if err := ps.budget.Reserve(who, u); err != nil {
			return nil, err
		}
		p.payer, p.charged = who, u
	}
	return p.view, nil
}

// leave ends a stream's use of a poll.
func (ps *polls) leave(p *poll) {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	if p.streams--; p.streams == 0 {
		p.cancel()
		delete(ps.byKey, p.key)
		ps.budget.Release(p.payer, p.charged)
	}
}

// follower is the state of a stream that reads views instead of the local history. A stream keeps its follower
// even if the session returns to this cell, so that it never goes back to an older state.
type follower struct {
	poll *poll // nil between polls
	// These are from the last view.
	access, index uint64
	cell          uint32
}

func (f *follower) recordView(view *wire.SessionView) {
	if cell := view.GetLocation().GetCell(); cell != f.cell || view.GetIndex() > f.index { // a shared view may be older
		f.cell, f.index = cell, view.GetIndex()
	}
	f.access = view.GetAccess()
}

// pollDone returns the channel that is closed when the next view has arrived, or nil. f may be nil.
func (f *follower) pollDone() <-chan struct{} {
	if f == nil || f.poll == nil {
		return nil
	}
	return f.poll.done
}
