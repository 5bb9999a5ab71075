package cluster

import (
	"slices"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/test/rig"
)

// writeKey writes to the keyspace as the first write of a gateway.
func writeKey(t *testing.T, n *testNode, op *wire.KeyOp) {
	t.Helper()
	for _, w := range []*wire.KeyWrite{{Writer: 1}, {Writer: 1, Seq: 1, Ops: []*wire.KeyOp{op}}} {
		res, err := n.c.ProposeWait(testCtx(t), &wire.Command{Kind: &wire.Command_KeyWrite{KeyWrite: w}})
		if err != nil || res[0].GetCode() != wire.Code_OK {
			t.Fatal(res, err)
		}
	}
}

// TestAnswersShareAFrame: queries that come together get one answer from the leader. If that
// were too large to be sent, all queries of the node would be asked again in vain.
func TestAnswersShareAFrame(t *testing.T) {
	t.Parallel()
	n := newCluster(t, 1, nil)[0]
	set := &wire.KeyOp{Kind: wire.KeyOpKind_KEY_OP_KIND_SET, Key: []byte("k"), Args: [][]byte{make([]byte, wire.ValueBytesMax)}}
	writeKey(t, n, set)
	get := []*wire.KeyOp{{Kind: wire.KeyOpKind_KEY_OP_KIND_GET, Key: []byte("k")}}
	queries := []*wire.KeyQuery{{Ops: slices.Repeat(get, 8)}, {Ops: slices.Repeat(get, 9)}}
	var answers []*wire.KeyAnswer
	rig.Eventually(t, "an answer", func() bool {
		answers = n.c.keyspace.AnswerQueriesAsLeader(testCtx(t), queries, "", 0)
		return len(answers) > 0
	})
	if size := proto.Size(&wire.KeyQueryResp{Answers: answers}); size > wire.PeerFrameBytesMax {
		t.Errorf("%d answers have %d bytes, a frame has %d at most", len(answers), size, wire.PeerFrameBytesMax)
	}
}

// TestAnswerThatFitsNoFrame: a query with too large an answer exceeds the work limit, and does not hold up
// those behind it.
func TestAnswerThatFitsNoFrame(t *testing.T) {
	t.Parallel()
	nodes := newCluster(t, 3, nil)
	_, others := leaderOf(t, nodes)
	n := others[0]
	hash := func(kind wire.KeyOpKind, args ...[]byte) *wire.KeyOp {
		return &wire.KeyOp{Kind: kind, Key: []byte("k"), Args: args}
	}
	set := hash(wire.KeyOpKind_KEY_OP_KIND_HSET, []byte("f"), make([]byte, 512<<10))
	writeKey(t, n, set)
	large := hash(wire.KeyOpKind_KEY_OP_KIND_HGET, slices.Repeat([][]byte{[]byte("f")}, 16)...) // 8 MiB
	small := hash(wire.KeyOpKind_KEY_OP_KIND_EXISTS)
	codes := make(chan wire.Code, 2)
	for _, ops := range [][]*wire.KeyOp{{large, large}, {small}} {
		n.c.keyspace.QueryKeys(&wire.KeyQuery{Ops: ops}, func(a *wire.KeyAnswer, err error) {
			if err != nil {
				t.Error(err)
			}
			codes <- a.GetReplies()[0].GetCode()
		})
	}
	if first, second := <-codes, <-codes; first != wire.Code_OVERLOADED || second != wire.Code_OK {
		t.Errorf("answers %v and %v", first, second)
	}
}
