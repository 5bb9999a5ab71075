package store

import (
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/keyspace"
	"github.com/baton-cluster/baton/internal/wire"
)

// Until the level is raised, all replicas answer new operations as the builds that do not
// know them.
func TestKeyOperationsOfALaterLevel(t *testing.T) {
	h := newHarness(t)
	h.ok(&wire.Command{Kind: &wire.Command_KeyWrite{KeyWrite: &wire.KeyWrite{Writer: 7}}})
	set := &wire.KeyOp{Kind: wire.KeyOpKind_KEY_OP_KIND_SET, Key: []byte("k"), Args: [][]byte{[]byte("v")}}
	never := &wire.KeyOp{Kind: wire.KeyOpKind_KEY_OP_KIND_EXPECT, Key: []byte("k"), Skip: 1}
	hincr := &wire.KeyOp{Kind: wire.KeyOpKind_KEY_OP_KIND_HINCR, Key: []byte("h"), Args: [][]byte{[]byte("f")}, Number: 2}
	unknown := &wire.KeyReply{Code: wire.Code_UNKNOWN_METHOD}
	want := func(seq uint64, ops []*wire.KeyOp, want ...*wire.KeyReply) {
		t.Helper()
		if got := h.ok(keyWriteCmd(seq, ops...)).GetKeys(); !proto.Equal(got, &wire.KeyAnswer{Replies: want, Work: got.GetWork()}) {
			t.Errorf("the cluster answers %v, want %v", got, want)
		}
	}
	want(1, []*wire.KeyOp{never, hincr, set}, unknown, unknown, &wire.KeyReply{})
	h.ok(&wire.Command{Kind: &wire.Command_RaiseLevel{RaiseLevel: &wire.RaiseLevel{Level: wire.LevelScripts}}})
	want(2, []*wire.KeyOp{hincr, never, set}, &wire.KeyReply{Number: 2}, &wire.KeyReply{None: true}, &wire.KeyReply{None: true})

	var ops []*wire.KeyOp
	for _, kind := range []wire.KeyOpKind{
		wire.KeyOpKind_KEY_OP_KIND_SADD, wire.KeyOpKind_KEY_OP_KIND_SMEMBERS, wire.KeyOpKind_KEY_OP_KIND_SISMEMBER,
		wire.KeyOpKind_KEY_OP_KIND_SPOP, wire.KeyOpKind_KEY_OP_KIND_SREM,
	} {
		ops = append(ops, &wire.KeyOp{Kind: kind, Key: []byte("s"), Args: [][]byte{[]byte("m")}})
	}
	h.ok(&wire.Command{Kind: &wire.Command_RaiseLevel{RaiseLevel: &wire.RaiseLevel{Level: wire.LevelSets - 1}}})
	want(3, ops, unknown, unknown, unknown, unknown, unknown)
	h.ok(&wire.Command{Kind: &wire.Command_RaiseLevel{RaiseLevel: &wire.RaiseLevel{Level: wire.LevelSets}}})
	member := &wire.KeyReply{Items: []*wire.KeyReply{{Value: []byte("m")}}}
	zadd := &wire.KeyOp{Kind: wire.KeyOpKind_KEY_OP_KIND_ZADD, Key: []byte("z"), Args: [][]byte{keyspace.PackScore(1), []byte("m")}}
	zrange := keyspace.Range{Last: -1}.Op(wire.KeyOpKind_KEY_OP_KIND_ZRANGE, []byte("z"), keyspace.RangeCount)
	lpush := &wire.KeyOp{Kind: wire.KeyOpKind_KEY_OP_KIND_LPUSH, Key: []byte("l"), Args: [][]byte{[]byte("m")}}
	want(4, ops, &wire.KeyReply{Number: 1}, member, &wire.KeyReply{Items: []*wire.KeyReply{{Value: []byte{}}}}, &wire.KeyReply{}, &wire.KeyReply{Number: 1})
	want(5, []*wire.KeyOp{zadd, zrange, lpush}, unknown, unknown, unknown)
	h.ok(&wire.Command{Kind: &wire.Command_RaiseLevel{RaiseLevel: &wire.RaiseLevel{Level: wire.LevelLists}}})
	publish := &wire.KeyOp{Kind: wire.KeyOpKind_KEY_OP_KIND_PUBLISH, Key: []byte("news")}
	want(6, []*wire.KeyOp{zadd, zrange, lpush, publish}, &wire.KeyReply{Number: 1}, &wire.KeyReply{Number: 1}, &wire.KeyReply{Number: 1}, unknown)
	h.ok(&wire.Command{Kind: &wire.Command_RaiseLevel{RaiseLevel: &wire.RaiseLevel{Level: wire.LevelMessages}}})
	h.s.TakeKeyEvents()
	want(7, []*wire.KeyOp{publish}, &wire.KeyReply{})
	if events := h.s.TakeKeyEvents(); len(events) != 1 || events[0].Key != "news" {
		t.Errorf("the events are %v", events)
	}
}

// Builds of that level keep the user as well, and all replicas must hold the same.
func TestWritersHaveUsersBeforeThereAreLists(t *testing.T) {
	h := newHarness(t)
	h.ok(&wire.Command{Kind: &wire.Command_RaiseLevel{RaiseLevel: &wire.RaiseLevel{Level: wire.LevelKeyUsers}}})
	h.ok(&wire.Command{Kind: &wire.Command_KeyWrite{KeyWrite: &wire.KeyWrite{Writer: 7, User: []byte("shop:")}}})
	for w := range h.s.space.Writers() {
		if string(w.GetUser()) != "shop:" {
			t.Errorf("the writer belongs to %q", w.GetUser())
		}
	}
}

// A user shares the cluster while another user has written of late.
func TestOthersWrote(t *testing.T) {
	h := newHarness(t)
	h.ok(&wire.Command{Kind: &wire.Command_KeyWrite{KeyWrite: &wire.KeyWrite{Writer: 7}}})
	for i, step := range []struct {
		user       string
		shop, blog bool
	}{{"shop:", false, true}, {"shop:", false, true}, {"blog:", true, true}} {
		c := keyWriteCmd(uint64(i+1), &wire.KeyOp{Kind: wire.KeyOpKind_KEY_OP_KIND_SET, Key: []byte("k")})
		c.GetKeyWrite().User = []byte(step.user)
		h.ok(c)
		if h.s.OthersWrote("shop:", 0) != step.shop || h.s.OthersWrote("blog:", 0) != step.blog || h.s.OthersWrote("shop:", h.s.TimeUS()+1) {
			t.Errorf("after write %d: %+v", i, h.s.activity)
		}
	}
}
