package store

import (
	"fmt"
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/prototext"

	"github.com/baton-cluster/baton/internal/wire"
)

// The scenes of this file feed the recorder with cases that the other tests of some release do not reach, and whose outcome has
// differed between releases. They expect no outcome, because the recording holds it. Like the recorder, they use only what
// all releases have.

const (
	edgeDate = 1_800_000_000 * second
	// edgeLoginID has the form that is reserved for logins from level 6 on.
	edgeLoginID = "login:shop:abcdefghijklmnopqr"
)

func TestRecordEdges(t *testing.T) {
	if !isRecording {
		t.Skip("runs only with " + envRecordLogs)
	}
	playRareCommands(t)
	playUsers(t)
	playPassedDeadlines(t)
	playMessageToPassedDeadline(t)
	playLoginID(t)
	playDismissedGap(t)
	playLongErasure(t)
	playFullPurge(t)
}

func newDatedHarness(t *testing.T) *harness {
	h := newHarness(t)
	h.ok(commandOf(&wire.SyncTime{OffsetUs: int64(edgeDate), Several: true}))
	return h
}

// playRareCommands has the commands that succeed in no other test. Some are given as text, because not all releases have them.
func playRareCommands(t *testing.T) {
	newTrio(t).must(0, &wire.PauseHandoffs{Paused: true})
	h := newHarnessOfLevel(t, wire.FeatureLevel-1)
	h.ok(commandOf(&wire.RaiseLevel{Level: wire.FeatureLevel}))
	text := fmt.Sprintf("record_ended_logins { session: %q count: 2 record { key_high: 1 share: 1 } }", edgeLoginID)
	if c := new(wire.Command); prototext.Unmarshal([]byte(text), c) == nil {
		h.ok(c)
	}
}

func playUsers(t *testing.T) {
	h := newHarness(t)
	for _, user := range []string{"ada", "", strings.Repeat("a", wire.IdentityBytesMax+1), "bob"} {
		h.do(h.unownedCmd(&wire.SessionAttributes{User: user, TtlUs: ttl}, put("a", "1"), put("b", "2")))
		r := newRestore(true)
		r.begin.Session, r.begin.User = fmt.Sprint("restored ", len(user)), user
		h.do(commandOf(r.begin))
	}
	h.useUpBudget(0)
	h.do(h.unownedCmd(&wire.SessionAttributes{User: "ada", TtlUs: ttl}, del("a")))
	h.do(h.unownedCmd(&wire.SessionAttributes{TtlUs: ttl}, del("b")))
}

// playPassedDeadlines uses a session, awake and asleep, whose deadline has passed and that no Expire has ended yet.
func playPassedDeadlines(t *testing.T) {
	uses := []func(h *harness) *wire.Command{
		func(h *harness) *wire.Command { return h.openCmd("s", "w2") },
		func(h *harness) *wire.Command { return h.assignCmd("s", "w2") },
		func(h *harness) *wire.Command { return h.nodeCallCmd("s") },
		func(h *harness) *wire.Command { return h.closeCmd("s") },
		func(h *harness) *wire.Command { return h.expireCmd("s") },
		func(h *harness) *wire.Command { return h.beginCmd("s", "w2", "move") },
		func(h *harness) *wire.Command { return h.unownedCmd(nil, put("a", "2")) },
		func(h *harness) *wire.Command { return sendingCmd(h, "s") },
		func(h *harness) *wire.Command {
			return commandOf(&wire.CloseUnowned{Session: "s", Epoch: h.row("s").Epoch})
		},
		func(h *harness) *wire.Command {
			return commandOf(&wire.RenewSession{Session: "s", FirstEpoch: h.row("s").FirstEpoch})
		},
		func(*harness) *wire.Command { return actCmd("s", "read") },
		func(*harness) *wire.Command { return commandOf(&wire.Locate{Session: "s"}) },
		func(*harness) *wire.Command { return commandOf(&wire.Revoke{Session: "s", IssuedUs: 1}) },
		func(*harness) *wire.Command { return commandOf(newRestore(true).begin) },
	}
	for _, use := range uses {
		for _, isAwake := range []bool{false, true} {
			h := newDatedHarness(t)
			h.ok(h.unownedCmd(&wire.SessionAttributes{TtlUs: ttl, DeadlineUs: edgeDate + second}, put("a", "1")))
			if isAwake {
				h.ok(h.assignCmd("s", "w1"))
			}
			h.tick(2 * second)
			h.do(use(h))
		}
	}
}

// sendingCmd opens a further session, and returns its Write with a message.
func sendingCmd(h *harness, to string) *wire.Command {
	h.open("sender", "w1")
	return with(h.nodeCallCmd("sender"), func(c *wire.Command) { c.GetWrite().Sends = []*wire.Message{{To: to, Method: "m"}} })
}

// playMessageToPassedDeadline sends the message from another cell.
func playMessageToPassedDeadline(t *testing.T) {
	w := newTwoCells(t, "s0", "s1")
	w.move("s1")
	w.sendMessages("s0", "s1", 1)
	w.write("s1", &wire.Write{Attributes: &wire.SessionAttributes{TtlUs: ttl, DeadlineUs: 1}})
	number := w.from.s.Cells().Link(w.to.id).GetSent() + 1
	w.mustApply(w.from, &wire.DispatchMessages{Cell: w.to.id, Number: number, Inboxes: []string{"s1"}})
	batch := commandOf(w.from.s.Cells().PendingBatch(w.to.id))
	w.to.s.Apply(w.to.s.Index()+1, &wire.Entry{TimeUs: w.to.entryUS, Commands: []*wire.Command{batch}})
}

func playLoginID(t *testing.T) {
	const id = edgeLoginID
	r := newRestore(false)
	r.begin.Session = id
	h := newHarness(t)
	h.do(commandOf(r.begin))
	h.do(commandOf(&wire.RecordRefusal{Session: id, Key: wire.NewKeyedClose(id, nil, "k"), Code: wire.Code_UNKNOWN_SESSION}))
	h.do(with(h.openCmd(id, "w1"), func(c *wire.Command) {
		c.GetOpen().Keys = &wire.OpenKeys{Own: wire.NewKeyedOpen(id, nil, "l")}
	}))
	h.do(sendingCmd(h, id))
	h.do(commandOf(&wire.Revoke{Session: id, Identity: "ada", IssuedUs: 1}))
	h.do(commandOf(&wire.StartJob{
		Nonce: []byte("job"), Kind: wire.JobKind_JOB_KIND_REBALANCE,
		Plan: []*wire.PlannedMove{{Session: id, Epoch: h.s.Row(id).GetEpoch()}}, Targets: []*wire.Owner{h.owner("w2")},
	}))
	h = newHarness(t)
	h.do(with(h.unownedCmd(nil, put("a", "1")), func(c *wire.Command) { c.GetWrite().Session = id }))
}

func playDismissedGap(t *testing.T) {
	h := newDatedHarness(t)
	h.ok(createAPITokenCmd("short", 1, "", 2*second))
	h.ok(createAPITokenCmd("long", 2, "", ttl))
	h.ok(makeTokenCmd(1, "", ttl))
	h.ok(commandOf(&wire.SyncTime{
		ReplacesUs: int64(edgeDate), OffsetUs: int64(edgeDate + 5*second), Several: true, Decision: wire.JumpDecision_JUMP_DECISION_DISMISS,
	}))
}

// playLongErasure has more sessions than one step of an erasure visits.
func playLongErasure(t *testing.T) {
	h := newHarness(t)
	var opens []*wire.Command
	for i := range 600 {
		if opens = append(opens, h.openCmd(fmt.Sprint("s", i), "w1")); len(opens) == 100 {
			h.entry(opens...)
			opens = nil
		}
	}
	h.erase(0)
}

// playFullPurge recovers a cell whose sessions fill exactly one step of the purge.
func playFullPurge(t *testing.T) {
	c := newTrio(t)
	for _, id := range idsInSlots(purgeMax, 0, wire.Slots) {
		c.must(0, c.openCmd(0, id))
	}
	c.recover(0)
	c.must(0, c.survey(0))
	c.must(0, &wire.PurgeSessions{})
	c.must(0, &wire.PurgeSessions{})
}
