package cluster

import (
	"strconv"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/baton-cluster/baton/cluster/group"
	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
	"github.com/baton-cluster/baton/test/rig"
)

// A new leader answers nothing while a former one may still answer reads of keys from
// memory: the former one may not know yet that it was deposed.
func TestNewLeaderAwaitsKeyLease(t *testing.T) {
	t.Parallel()
	nodes := newCluster(t, 3, nil)
	writer := &wire.Command{Kind: &wire.Command_KeyWrite{KeyWrite: &wire.KeyWrite{Writer: 1}}}
	if res := mustPropose(t, nodes[0], writer); res.GetCode() != wire.Code_OK {
		t.Fatal(res)
	}
	get := keyOp(wire.KeyOpKind_KEY_OP_KIND_GET)
	for range 3 {
		var old *testNode
		var former *group.Term
		rig.Eventually(t, "a leader answers from memory", func() bool {
			old, _ = leaderOf(t, nodes)
			old.queryKeys(get)
			former = old.c.group.LeaderTerm()
			return old.readKeys(get) != nil && former != nil
		})
		if err := old.c.TransferLeadership(testCtx(t)); err != nil {
			t.Log(err) // on a busy machine the leader may have changed already
		}
		rig.Eventually(t, "another node leads", func() bool {
			for _, n := range nodes {
				if r := n.c.group.LeaderTerm(); r != nil && r != former {
					if left := former.LeaseEnd() - env.BootTime(old.c.cfg.Clock); left > 0 {
						t.Errorf("%s leads while %s may answer for %v", n.name, old.name, left)
					}
					return true
				}
			}
			return false
		})
	}
}

func keyOp(kind wire.KeyOpKind) []*wire.KeyOp {
	return []*wire.KeyOp{{Kind: kind, Key: []byte("k"), Number: 1}}
}

func (n *testNode) readKeys(ops []*wire.KeyOp) (a *wire.KeyAnswer) {
	n.c.keyspace.ReadIfLeased(func(s *state.Reader, clock uint64) { a = s.QueryKeys(&wire.KeyQuery{Ops: ops}, clock) })
	return a
}

func (n *testNode) queryKeys(ops []*wire.KeyOp) *wire.KeyAnswer {
	answer := make(chan *wire.KeyAnswer, 1)
	n.c.keyspace.QueryKeys(&wire.KeyQuery{Ops: ops}, func(a *wire.KeyAnswer, _ error) { answer <- a })
	return <-answer
}

// No client reads a key whose TTL has ended, even if nothing else is written.
func TestKeysEndInTime(t *testing.T) {
	t.Parallel()
	nodes := newCluster(t, 3, nil)
	write := func(seq uint64, ops ...*wire.KeyOp) *wire.Result {
		return mustPropose(
			t,
			nodes[0],
			&wire.Command{Kind: &wire.Command_KeyWrite{KeyWrite: &wire.KeyWrite{Writer: 1, Seq: seq, Ops: ops}}},
		)
	}
	write(0)
	for i, n := range nodes {
		write(uint64(i+1), &wire.KeyOp{Kind: wire.KeyOpKind_KEY_OP_KIND_SET, Key: []byte("k"), Args: [][]byte{[]byte("v")}, TtlUs: 1000})
		get := keyOp(wire.KeyOpKind_KEY_OP_KIND_GET)
		rig.Eventually(t, "the TTL ends for clients of "+n.name, func() bool {
			a := n.readKeys(get)
			if a == nil {
				a = n.queryKeys(get)
			}
			return a.GetReplies()[0].GetNone()
		})
	}
}

// A read at any node has all that was acknowledged before it, also while leaders change.
func TestKeyReadsHaveAcknowledgedWrites(t *testing.T) {
	nodes := newCluster(t, 3, nil)
	write := func(seq uint64, ops []*wire.KeyOp) *wire.Result {
		return mustPropose(
			t,
			nodes[0],
			&wire.Command{Kind: &wire.Command_KeyWrite{KeyWrite: &wire.KeyWrite{Writer: 1, Seq: seq, Ack: seq, Ops: ops}}},
		)
	}
	write(0, nil)
	var acknowledged, fromMemory atomic.Int64
	var stop atomic.Bool
	var wg sync.WaitGroup
	defer stop.Store(true)
	for _, n := range nodes {
		wg.Go(func() {
			for get := keyOp(wire.KeyOpKind_KEY_OP_KIND_GET); !stop.Load(); {
				want := acknowledged.Load()
				a := n.readKeys(get)
				if a == nil {
					a = n.queryKeys(get)
				} else {
					fromMemory.Add(1)
				}
				if a == nil {
					return // the node is closing
				}
				if got, _ := strconv.ParseInt(string(a.GetReplies()[0].GetValue()), 10, 64); got < want {
					t.Errorf("%s reads %d after %d was acknowledged", n.name, got, want)
					return
				}
			}
		})
	}
	seq := uint64(0)
	for range 5 {
		for range 20 {
			seq++
			acknowledged.Store(write(seq, keyOp(wire.KeyOpKind_KEY_OP_KIND_INCR)).GetKeys().GetReplies()[0].GetNumber())
		}
		leader, _ := leaderOf(t, nodes)
		if err := leader.c.TransferLeadership(testCtx(t)); err != nil {
			t.Log(err)
		}
	}
	stop.Store(true)
	wg.Wait()
	t.Logf("%d reads were answered from memory", fromMemory.Load())
}
