package group

import (
	"context"
	"encoding/binary"
	"sync"

	"github.com/hashicorp/raft"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/rpcnet/peer"
)

// A follower sends a batch again if it gets no response, while the first copy may still be on its way. If
// that copy entered the log last, it could undo later commands, or take effect after the second copy was refused.
//
// Invariant: no copy of a command enters the log after the copy whose result its proposer gets. Two rules ensure that:
//
//   - A batch names the term for which it is meant, and has no effect in another term.
//   - A batch carries its sender's round, a counter that the sender raises before it sends any batch again. The leader
//     refuses a batch if it has seen a higher round from that sender. It also delays a batch until the sender's
//     accepted batches of lower rounds have finished.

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

// servePropose handles, on the leader, a batch that a follower has forwarded. It queues the commands, waits until they
// are applied, and returns their results with the current log time. It fails with NOT_LEADER unless this node leads in
// the request's term, and with RETRY if the follower has already begun to resend its batches. After either error the
// follower proposes the batch again.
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
	if wire.CodeOf(err) == wire.Code_UPGRADE_NOT_FINAL {
		err = g.explainLevelRefusal(ctx, req.GetCommands())
	}
	if err != nil {
		return nil, err
	}
	term, now := g.logTime.estimate()
	return &wire.ProposeResp{Results: results, Term: term, TimeUs: now}, nil
}

// explainLevelRefusal returns the error for a follower whose batch the feature level has kept out of the log. It is RETRY
// if the level has risen meanwhile: a follower can apply the rise before its leader does. Otherwise it is BAD_REQUEST,
// because a follower of level 6 would repeat its batch for ever after UPGRADE_NOT_FINAL.
func (g *Group) explainLevelRefusal(ctx context.Context, cmds []*wire.Command) error {
	if err := g.Barrier(ctx); err != nil {
		return err
	}
	if err := g.cfg.CheckLevel(cmds); err != nil {
		return wire.Errorf(wire.Code_BAD_REQUEST, "%s", wire.AsError(err).Message)
	}
	return wire.Errorf(wire.Code_RETRY, "the feature level has just risen")
}

// senders is the leader's record of the followers that have forwarded batches in its term, by proposer.id. The leader
// uses it to keep a delayed batch from entering the log after its own retry; see senders.admit.
type senders struct {
	mu sync.Mutex
	of map[uint64]*sender
}

type sender struct {
	// round is the highest retry counter (proposer.round) that the leader has seen in a batch of this follower.
	round uint64
	// running is the retry counter (proposer.round) that all of the follower's pending batches carry.
	running uint64
	// pending counts the follower's batches that the leader has admitted, and that have not finished.
	pending int
	// idle is closed when pending reaches 0. It is nil unless a batch is waiting in admit.
	idle chan struct{}
}

// admit decides whether a forwarded batch may be queued. id identifies the follower's process, and round is a counter
// that the follower raises before each retry. admit fails with RETRY if it has seen a higher round from that follower,
// because the batch may then have been sent again already. Otherwise it waits until the follower's batches of lower
// rounds have finished. The caller must call finish when its batch is in the log, or can no longer enter it.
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
	// Wait for the pending batches of a lower round, unless a still higher round arrives meanwhile.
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

// termChecker wraps a state machine, and skips each entry that was meant for one term (see entryForTerm) but that Raft
// appended in another term. The result of such an entry is NOT_LEADER.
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

// AsApplied wraps a function that reads entries from a group's log, for callers that replay the log without Raft, such
// as a backup or a repair. A running group skips each entry that was appended in another term than it was meant for
// (see entryForTerm). The returned function yields a no-op in place of such an entry, so that a replay reaches the same
// state.
func AsApplied(read func(index uint64, out *raft.Log) error) func(index uint64, out *raft.Log) error {
	return func(index uint64, out *raft.Log) error {
		err := read(index, out)
		if err == nil && isOfOtherTerm(out) {
			*out = raft.Log{Index: out.Index, Term: out.Term, Type: raft.LogNoop}
		}
		return err
	}
}
