package worker

import (
	"strings"
	"testing"

	"github.com/baton-cluster/baton/internal/wire"
)

func (w *world) setBudget(bytes uint64) {
	w.must(&wire.Command{Kind: &wire.Command_SetLimits{SetLimits: &wire.SetLimits{DiskBudget: bytes}}})
}

// TestLateCopyOfARefusedWrite: a copy of a batch reaches the log after its last Write was refused, and after another
// member's write. In a batch of two, the first Write has taken effect.
func TestLateCopyOfARefusedWrite(t *testing.T) {
	for name, before := range map[string][]string{"alone": nil, "behind another": {"other=1"}} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t, "a")
			ada := w.open("a", "room", true)
			bob := w.newClient("room", ada.secret)
			bob.attach("a", true)
			bob.attached()
			blocked := ada.write("block", "")
			<-w.running
			for _, change := range before {
				ada.write("put", change)
			}
			refused := ada.write("put", "title="+strings.Repeat("a", 10_000))
			ada.taken()
			writes := w.log.Hold(isWrite)
			close(w.block)
			writes.Next(t).Apply().Answer()
			ada.response(blocked)
			batch := writes.Next(t)
			writes.Lift()
			w.setBudget(8_000)
			batch.Apply().Answer()
			if code := ada.response(refused).GetCode(); code != wire.Code_BUDGET_EXCEEDED {
				t.Fatalf("Ada's write: %v", code)
			}
			w.setBudget(wire.DiskBudgetDefault)
			bob.response(bob.write("put", "title=Bob"))
			batch.Apply()
			if w.state("room", "title") != "Bob" {
				t.Error("the late copy has replaced Bob's write")
			}
		})
	}
}

// TestLateCopyOfARefusedNodeCall: the first copy of a node's call reaches the owner after the second was refused.
func TestLateCopyOfARefusedNodeCall(t *testing.T) {
	w := newWorld(t, "a", "b")
	w.open("a", "s", false)
	send := func(again bool) wire.Code {
		resp := <-w.sendFromNode(
			"b",
			"a",
			&wire.CallReq{Calls: []*wire.NodeCall{{Seq: 1, Method: "put", Payload: []byte("k=v"), Again: again}}},
		)
		return append(resp.GetReplies(), resp.GetRefusal())[0].GetCode()
	}
	w.setBudget(1)
	if code := send(true); code != wire.Code_BUDGET_EXCEEDED {
		t.Fatalf("the second copy: %v", code)
	}
	w.setBudget(wire.DiskBudgetDefault)
	if code := send(false); code != wire.Code_BUDGET_EXCEEDED || w.state("s", "k") == "v" {
		t.Errorf("the first copy has taken effect: %v", code)
	}
}
