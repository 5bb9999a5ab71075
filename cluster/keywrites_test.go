package cluster

import (
	"testing"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
)

// TestReadsWaitForWrites: a read waits for the writes of its key, and of no other, that its own
// node or the leader had before it.
func TestReadsWaitForWrites(t *testing.T) {
	t.Parallel()
	nodes := newCluster(t, 3, nil)
	leader, others := leaderOf(t, nodes)
	op := func(kind wire.KeyOpKind, key string, args ...[]byte) []*wire.KeyOp {
		return []*wire.KeyOp{{Kind: kind, Key: []byte(key), Args: args}}
	}
	write := &wire.KeyWrite{Writer: 1, Seq: 2, Ops: op(wire.KeyOpKind_KEY_OP_KIND_SET, "written", []byte("new"))}
	cmds := []*wire.Command{{Kind: &wire.Command_KeyWrite{KeyWrite: write}}}
	writeKey(t, leader, op(wire.KeyOpKind_KEY_OP_KIND_SET, "written", []byte("old"))[0])

	n := others[0]
	answered := n.c.keyspace.TrackWrites(cmds, func([]*wire.Result, error) {}) // it is in progress
	got := make(chan string, 2)
	for _, key := range []string{"written", "other"} {
		n.c.keyspace.QueryKeys(&wire.KeyQuery{Ops: op(wire.KeyOpKind_KEY_OP_KIND_GET, key)}, func(a *wire.KeyAnswer, err error) {
			if err != nil {
				t.Error(err)
			}
			got <- string(a.GetReplies()[0].GetValue())
		})
	}
	if v := <-got; v != "" {
		t.Errorf("a read of %q did not wait for the write", v)
	}
	if _, err := n.c.ProposeWait(testCtx(t), cmds...); err != nil {
		t.Fatal(err)
	}
	answered(nil, nil)
	if v := <-got; v != "new" {
		t.Errorf("a read that waited for the write got %q", v)
	}

	answered = leader.c.keyspace.TrackWrites(cmds, func([]*wire.Result, error) {})
	others[1].c.keyspace.QueryKeys(&wire.KeyQuery{Ops: op(wire.KeyOpKind_KEY_OP_KIND_GET, "written")}, func(a *wire.KeyAnswer, _ error) {
		got <- string(a.GetReplies()[0].GetValue())
	})
	select {
	case <-got:
		t.Fatal("the leader did not wait for the write")
	case <-time.After(300 * time.Millisecond):
	}
	answered(nil, nil)
	<-got
}
