package group

import (
	"context"
	"encoding/binary"
	"sync"

	"github.com/hashicorp/raft"

	"github.com/baton-cluster/baton/internal/net/peer"
	"github.com/baton-cluster/baton/internal/wire"
)

// A follower sends a batch again if it gets no response, while the first copy may still be on its way. If
// that copy entered the log last, it could undo later commands, or take effect after the second copy was refused.
//
// Invariant: no copy of a command enters the log after the copy whose result its proposer gets. Two rules ensure that:
//
//   - A batch names the term for which it is meant, and has no effect in another term.
//   - A batch names its sender's round, which rises before any batch is sent again. The leader refuses the batches
//     of earlier rounds, and lets a batch wait for those that it has accepted before.

// methodPropose forwards a follower's batch to the leader.
var methodPropose = peer.Method[*wire.ProposeReq, *wire.ProposeResp]{Name: "propose", ServedBy: peer.NodeOfOwnCell}

// forwardBatch sends a batch to the leader at addr.
func (g *Group) forwardBatch(ctx context.Context, addr string, b *batch) ([]*wire.Result, error) {
	req := &wire.ProposeReq{Commands: b.commandList(), Term: g.raft.CurrentTerm(), Sender: g.prop.id, Round: b.round}
	resp, err := methodPropose.Call(ctx, g.cfg.Peers, addr, req)
	if err != nil {
		return nil, err
	}
	g.logTime.addSample(resp.GetTerm(), resp.GetTimeUs())
	return resp.GetResults(), nil
}

// servePropose returns the results of a follower's batch. After NOT_LEADER or RETRY the follower proposes it again.
func (g *Group) servePropose(ctx context.Context, req *wire.ProposeReq) (*wire.ProposeResp, error) {
	r := g.LeaderTerm()
	if r == nil || r.term != req.GetTerm() {
		_, leader := g.Leader()
		return nil, ErrNotLeader(leader)
	}
	finish, err := r.senders.admit(ctx, req.GetSender(), req.GetRound())
	if err != nil {
		return nil, err
	}
	results, err := AwaitResults(ctx, func(done func([]*wire.Result, error)) {
		g.prop.propose(req.GetCommands(), g.cfg.Track(req.GetCommands(), func(results []*wire.Result, err error) {
			finish()
			done(results, err)
		}), r.term)
	})
	if err != nil {
		return nil, err
	}
	term, now := g.logTime.estimate()
	return &wire.ProposeResp{Results: results, Term: term, TimeUs: now}, nil
}

// senders holds the rounds of the processes that have forwarded batches in one term.
type senders struct {
	mu sync.Mutex
	of map[uint64]*sender
}

type sender struct {
	round   uint64        // the highest that was seen
	running uint64        // the round of the pending batches
	pending int           // batches that were admitted and have not finished
	idle    chan struct{} // closed when pending reaches 0; nil unless a batch waits for that
}

// admit waits until the sender's batches of earlier rounds have finished. The caller must call finish when its
// batch is in the log, or can no longer enter it. It fails with RETRY if the sender has begun a later round.
func (s *senders) admit(ctx context.Context, id, round uint64) (finish func(), err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	from := s.of[id]
	if from == nil {
		if s.of == nil {
			s.of = map[uint64]*sender{}
		}
		from = &sender{}
		s.of[id] = from
	}
	from.round = max(from.round, round)
	for round == from.round && round != from.running && from.pending > 0 {
		if from.idle == nil {
			from.idle = make(chan struct{})
		}
		idle := from.idle
		s.mu.Unlock()
		select {
		case <-idle:
		case <-ctx.Done():
		}
		s.mu.Lock()
		if ctx.Err() != nil {
			return nil, ctx.Err()
		}
	}
	if round < from.round {
		return nil, wire.Errorf(wire.Code_RETRY, "the batch was overtaken by a later one of its sender")
	}
	from.running = round
	from.pending++
	return func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		if from.pending--; from.pending == 0 && from.idle != nil {
			close(from.idle)
			from.idle = nil
		}
	}, nil
}

// entryForTerm returns an entry that has an effect only if Raft appends it in the given term. Raft itself accepts
// an entry whenever the server leads, and a server may lose and regain the lead while a goroutine is paused.
func entryForTerm(data []byte, term uint64) raft.Log {
	return raft.Log{Data: data, Extensions: binary.AppendUvarint(nil, term)}
}

// termChecker keeps the entries of entryForTerm from a state machine if they were appended in another term.
type termChecker struct{ raft.ConfigurationStore }

func (c termChecker) Apply(l *raft.Log) any {
	if isOfOtherTerm(l) {
		return ErrNotLeader("")
	}
	return c.ConfigurationStore.Apply(l)
}

func isOfOtherTerm(l *raft.Log) bool {
	term, n := binary.Uvarint(l.Extensions)
	return n > 0 && term != l.Term
}

// AsApplied wraps a reader of a group's log for a caller that applies the entries without Raft. The entries that the
// group keeps from its state machine become no-ops.
func AsApplied(read func(index uint64, out *raft.Log) error) func(index uint64, out *raft.Log) error {
	return func(index uint64, out *raft.Log) error {
		err := read(index, out)
		if err == nil && isOfOtherTerm(out) {
			*out = raft.Log{Index: out.Index, Term: out.Term, Type: raft.LogNoop}
		}
		return err
	}
}
