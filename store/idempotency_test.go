package store

import (
	"bytes"
	"fmt"
	"testing"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

func keyedCall(credential, key, input string) *wire.KeyedCall {
	return wire.NewKeyedCall(
		"s",
		&wire.NodeCall{Method: "m", Payload: []byte(input), Key: key, Caller: &wire.ExternalCaller{Credential: credential}},
	)
}

// nodeCallCmd is a new call of the node w1, which acknowledges the node's earlier calls.
func (h *harness) nodeCallCmd(id string) *wire.Command {
	r, seq := h.row(id), h.s.Index()+1
	return &wire.Command{Kind: &wire.Command_Write{Write: &wire.Write{
		Session: id, Epoch: r.Epoch, Owner: r.Owner, Origin: fromNode(&wire.NodeOrigin{Caller: h.owner("w1"), Seq: seq, Ack: seq}),
		Reply: &wire.Reply{Seq: seq, Payload: fmt.Append(nil, "reply ", seq)},
	}}}
}

// keyedCmd is a nodeCallCmd with an idempotency key.
func (h *harness) keyedCmd(id, credential, key, input string) *wire.Command {
	return with(h.nodeCallCmd(id), func(c *wire.Command) {
		w := c.GetWrite().GetNode()
		w.Record, w.Renew = keyedCall(credential, key, input), true
	})
}

func TestKeyTakesEffectOnce(t *testing.T) {
	h := newHarness(t)
	h.open("s", "w1")
	h.open("other", "w1")
	first := h.ok(h.keyedCmd("s", "ada", "k", "x")).Reply
	h.ok(h.pivotCmd(h.begin("s", "w2")))
	if again := h.duplicate(h.keyedCmd("s", "ada", "k", "x")).Reply; !again.Replayed || !bytes.Equal(again.Payload, first.Payload) {
		t.Errorf("the repeat got %v, the first call %v", again, first)
	}
	h.refuse(wire.Code_IDEMPOTENCY_KEY_REUSED, h.keyedCmd("s", "ada", "k", "y"))
	h.ok(h.keyedCmd("s", "bob", "k", "y"))
	h.ok(h.keyedCmd("other", "ada", "k", "y"))

	ofBackend := func(session string) *wire.Command {
		return with(h.keyedCmd(session, "", "", ""), func(c *wire.Command) {
			c.GetWrite().GetNode().Record = wire.NewKeyedCall(
				session,
				&wire.NodeCall{Key: "k", Caller: &wire.ExternalCaller{Credential: "ada", Backend: true}},
			)
		})
	}
	h.ok(ofBackend("s"))
	h.ok(ofBackend("other"))

	h.ok(h.closeCmd("s"))
	h.ok(with(h.openCmd("s", "w1"), func(c *wire.Command) { c.GetOpen().Nonce = []byte("again") }))
	h.ok(h.keyedCmd("s", "ada", "k", "y"))
	h.duplicate(ofBackend("s"))
}

func TestRecordIsKeptForItsLife(t *testing.T) {
	h := newHarness(t)
	h.attached()
	h.ok(h.keyedCmd("s", "ada", "k", "x"))
	syncTime := func(from, to int64) {
		h.ok(&wire.Command{Kind: &wire.Command_SyncTime{SyncTime: &wire.SyncTime{ReplacesUs: from, OffsetUs: to, Several: true}}})
	}
	syncTime(0, 1)
	syncTime(1, 3600e6)
	advance := func(us uint64) {
		h.index++
		h.s.Apply(h.index, &wire.Entry{TimeUs: h.s.EntryTimeUS() + us})
	}
	advance(600*second - 1000)
	h.duplicate(h.keyedCmd("s", "ada", "k", "x"))
	advance(2000)
	if count, size := h.s.IdempotencyRecords(); count != 0 || size != 0 {
		t.Errorf("%d records of %d bytes have outlived their time", count, size)
	}
	h.ok(h.keyedCmd("s", "ada", "k", "y"))
}

func TestFullShareRefusesOnlyItsCredential(t *testing.T) {
	h := newHarness(t)
	h.attached()
	for i := range wire.ClientShareBytes / wire.SharedReplyBytesMax {
		h.ok(with(h.keyedCmd("s", "ada", fmt.Sprint(i), "x"), func(c *wire.Command) {
			c.GetWrite().Reply.Payload = make([]byte, wire.SharedReplyBytesMax)
		}))
	}
	h.refuse(wire.Code_TOO_MANY_KEYS, h.keyedCmd("s", "ada", "new", "x"))
	h.ok(with(h.keyedCmd("s", "ada", "delete", "x"), func(c *wire.Command) { c.GetWrite().Changes = []*wire.Change{del("k")} }))
	h.duplicate(h.keyedCmd("s", "ada", "0", "x"))
	h.ok(h.keyedCmd("s", "bob", "new", "x"))
	h.ok(with(h.keyedCmd("s", "", "", ""), func(c *wire.Command) {
		c.GetWrite().GetNode().Record = wire.NewKeyedCall(
			"s",
			&wire.NodeCall{Key: "0", Caller: &wire.ExternalCaller{Credential: "ada", Backend: true}},
		)
	}))
	h.tick(state.RecordLifeUS + 1)
	h.ok(h.keyedCmd("s", "ada", "new", "x"))
}

// One token calls one session, with replies of 2 KiB. With -short, all sizes are a tenth.
func TestRecordsOfATokenTakeAQuarterOfTheDisk(t *testing.T) {
	const replyBytes = 2 << 10
	calls := 96_000
	if testing.Short() {
		calls /= 10
	}
	h := newHarness(t)
	h.attached()
	h.setDiskBudget(4 * uint64(calls) * (replyBytes + wire.RecordOverheadBytes))
	call := func(token string, key int, want wire.Code) {
		t.Helper()
		c, caller := h.nodeCallCmd("s"), &wire.ExternalCaller{Credential: token, Backend: true}
		c.GetWrite().GetNode().Record = wire.NewKeyedCall("s", &wire.NodeCall{Key: fmt.Sprint(key), Caller: caller})
		c.GetWrite().Reply.Payload = make([]byte, replyBytes)
		h.index++
		if res, _ := h.s.Apply(h.index, &wire.Entry{TimeUs: h.time, Commands: h.onCurrentState([]*wire.Command{c})}); res[0].Code != want {
			t.Fatalf("call %d of %s: %v, want %v", key, token, res[0].Code, want)
		}
	}
	for key := range calls {
		call("shop", key, wire.Code_OK)
	}
	call("shop", calls, wire.Code_TOO_MANY_KEYS)
	call("shop", 0, wire.Code_OK) // a retry
	call("mail", calls, wire.Code_OK)
	h.time += 2 * state.RecordLifeUS
	call("mail", 0, wire.Code_OK)
	call("shop", calls, wire.Code_OK)
}

// Records outlast their session, so a user could otherwise fill the disk budget with one session at a time.
func TestQuotaBoundsRecordsOfClosedSessions(t *testing.T) {
	h := newHarness(t)
	h.ok(
		&wire.Command{
			Kind: &wire.Command_SetLimits{SetLimits: &wire.SetLimits{IdentityQuota: &wire.Quota{Bytes: 8 * wire.ClientShareBytes}}},
		},
	)
	for i := range 2 * wire.ClientShareBytes / wire.SharedReplyBytesMax {
		id := fmt.Sprint("s", i)
		h.open(id, "w1")
		for _, user := range []string{"ada", ""} {
			h.ok(with(h.keyedCmd(id, user, "k", "x"), func(c *wire.Command) {
				c.GetWrite().Reply.Payload = make([]byte, wire.SharedReplyBytesMax)
			}))
		}
		h.ok(h.closeCmd(id))
	}
	h.attached()
	h.refuse(wire.Code_TOO_MANY_KEYS, h.keyedCmd("s", "ada", "k", "x"))
	h.ok(h.keyedCmd("s", "bob", "k", "x"))
	h.ok(h.keyedCmd("s", "", "k", "x"))
	h.tick(state.RecordLifeUS + 1)
	h.ok(h.keyedCmd("s", "ada", "k", "x"))
}

func TestRecordsSurviveRecovery(t *testing.T) {
	h := newHarness(t)
	first := h.open("s", "w1").FirstEpoch
	h.ok(h.keyedCmd("s", "ada", "k", "x"))
	err := h.s.RecoverAsNewCluster(Recovery{
		ClusterID: []byte("new"), Index: h.s.Index() + 1, Voter: "v", Root: make([]byte, wire.WrappedRootBytes), Nonce: []byte("n"),
	})
	if reply, _ := h.s.LookUpKey("s", first, keyedCall("ada", "k", "x")); err != nil || reply == nil || h.row("s").FirstEpoch != first {
		t.Errorf("reply %v, error %v", reply, err)
	}
}

func TestExternalCallRestartsTTL(t *testing.T) {
	h := newHarness(t)
	opened := h.open("s", "w1").ExpiresUs
	h.tick(ttl / 2)
	h.ok(h.nodeCallCmd("s"))
	unchanged := h.row("s").ExpiresUs
	h.ok(h.keyedCmd("s", "ada", "k", "x"))
	if renewed := h.row("s").ExpiresUs; unchanged != opened || renewed != h.s.TimeUS()+ttl {
		t.Errorf("the TTL ends at %d, then at %d, then at %d", opened, unchanged, renewed)
	}
}

// R5: the refusal of the Open that a user's call needs is the answer to that call.
func TestCallOfARefusedOpenNeverRuns(t *testing.T) {
	h := newHarness(t)
	h.ok(commandOf(&wire.SetLimits{IdentityQuota: &wire.Quota{Sessions: 1}}))
	ada := &wire.ExternalCaller{Credential: "ada", SecretHash: []byte("login")}
	call := wire.NewKeyedCall("s", &wire.NodeCall{Caller: ada, Key: "k"})
	open := func(id string, keys *wire.OpenKeys) *wire.Command {
		return with(h.openCmd(id, "w1"), func(c *wire.Command) { c.GetOpen().Identity, c.GetOpen().Keys = "ada", keys })
	}
	h.ok(open("other", nil))
	if res := h.do(open("s", &wire.OpenKeys{Own: wire.NewKeyedOpen("s", ada, "k"), Call: call})); res.Code != wire.Code_QUOTA_EXCEEDED {
		t.Fatal(res)
	}
	h.open("s", "w1")
	h.duplicate(with(h.nodeCallCmd("s"), func(c *wire.Command) { c.GetWrite().GetNode().Record = call }))
}
