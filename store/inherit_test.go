package store

import (
	"fmt"
	"slices"
	"testing"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

// inheritCmd gives sessions, which are sorted, to one new owner.
func (h *harness) inheritCmd(newOwner string, ids ...string) *wire.Command {
	c := &wire.Inherit{NewOwners: []*wire.Owner{h.owner(newOwner)}, Reason: "why", By: "by"}
	for _, id := range ids {
		c.Sessions = append(c.Sessions, &wire.PlannedMove{Session: id, Epoch: h.s.Location(id).GetEpoch()})
	}
	return commandOf(c)
}

// inherited gives the session of attached to w2, after the loss of w1.
func (h *harness) inherited() *harness {
	h.attached().ok(fenceCmd(h.owner("w1")))
	h.ok(h.inheritCmd("w2", "s"))
	return h
}

func (w *twin) inherit(c *wire.Inherit) *wire.Result {
	res := &wire.Result{}
	for i, m := range c.Sessions {
		r, newOwner := w.sessions[m.Session], c.NewOwners[m.To]
		if r == nil || r.Epoch != m.Epoch || w.valid(r.Owner) || !w.valid(newOwner) ||
			w.workers[newOwner.Worker].StateVersion < r.StateVersion {
			res.Skipped = append(res.Skipped, uint32(i))
			continue
		}
		w.endOf(r, "session reassigned")
		w.give(r, newOwner, &wire.OwnerChange{Reason: c.Reason, By: c.By, ProcessEnded: c.ProcessEnded})
		r.AttachHigh = 0
		for j, a := range r.Attachments {
			r.AttachHigh = uint64(512 + j)
			r.Attachments[j] = &wire.Attachment{Number: r.AttachHigh, Client: a.Client}
		}
		if len(r.Attachments) > 0 {
			w.dropPast(r)
		}
		w.changed(r)
	}
	return res
}

func TestInheritKeepsClientsAttached(t *testing.T) {
	h := newHarness(t).attached()
	late := h.writeCmd("s", "c", 1, 0, put("k", "former"))
	h.ok(fenceCmd(h.owner("w1")))
	h.ok(h.inheritCmd("w2", "s"))
	r := h.row("s")
	if r.Owner.Worker != "w2" || r.ExpiresUs != 0 || len(r.Attachments) != 1 || !wire.IsInherited(r.Attachments[0].Number) {
		t.Fatalf("%v", r)
	}
	h.refuse(wire.Code_STALE_EPOCH, late)
	h.ok(h.writeCmd("s", "c", 1, 0, put("k", "new")))
}

func TestInheritSkipsWhatAssignRefuses(t *testing.T) {
	h := newHarness(t)
	h.open("lost", "w1")
	h.open("served", "w3")
	h.open("taken", "w1")
	h.ok(fenceCmd(h.owner("w1")))
	late := h.inheritCmd("w2", "lost", "missing", "served", "taken")
	h.ok(h.assignCmd("taken", "w3"))
	if got := h.ok(late).Skipped; !slices.Equal(got, []uint32{1, 2, 3}) {
		t.Errorf("skipped %v", got)
	}
	h.ok(fenceCmd(h.owner("w2")))
	if got := h.ok(late).Skipped; len(got) != 4 {
		t.Errorf("a late copy has skipped only %v", got)
	}
	h.refuse(wire.Code_BAD_REQUEST, h.inheritCmd("w3", "taken", "lost"))
}

func TestResumeInherited(t *testing.T) {
	for name, c := range map[string]struct {
		before  func(*harness)
		change  func(*wire.Attach)
		resumes bool
	}{
		"the same client":    {resumes: true},
		"another client":     {change: func(a *wire.Attach) { a.Client = []byte("d") }},
		"another identity":   {change: func(a *wire.Attach) { a.Identity = "eve" }},
		"another tab":        {change: func(a *wire.Attach) { a.Tab = "~other" }},
		"another secret":     {change: func(a *wire.Attach) { a.SecretVersion++ }},
		"another epoch":      {change: func(a *wire.Attach) { a.Epoch-- }},
		"a fenced new owner": {before: func(h *harness) { h.ok(fenceCmd(h.owner("w2"))) }},
		"a move":             {before: func(h *harness) { h.begin("s", "w3") }},
		"a batch": {before: func(h *harness) {
			h.ok(with(h.beginCmd("s", "w3", "batch"), func(c *wire.Command) {
				c.GetBegin().Session, c.GetBegin().SourceEpoch, c.GetBegin().Sessions = "", 0, 4
			}))
		}},
		"detached":       {before: func(h *harness) { h.ok(h.detachCmd("s", wire.InheritedFirst)) }},
		"attached again": {before: func(h *harness) { h.ok(h.attachCmd("s", "c", 2000)) }},
		"displaced":      {before: func(h *harness) { h.ok(h.attachCmd("s", "d", 2000)) }},
	} {
		t.Run(name, func(t *testing.T) {
			h := newHarness(t).inherited()
			if c.before != nil {
				c.before(h)
			}
			attach := h.attachCmd("s", "c", 3000).GetAttach()
			if c.change != nil {
				c.change(attach)
			}
			if res, _ := ResumeInherited(h.s.Reader, attach); (res != nil) != c.resumes {
				t.Errorf("got %v", res)
			}
		})
	}
}

// A move must not take from a client the time that it has to return after a failover.
func TestMoveGivesAbsentClientsTimeToReturn(t *testing.T) {
	h := newHarness(t).inherited()
	h.ok(h.pivotCmd(h.begin("s", "w3")))
	if got, want := h.row("s").ExpiresUs, h.time+state.ReconnectGraceUS+ttl; got != want {
		t.Fatalf("expires %d, want %d", got, want)
	}
}

func TestRecentOwnerlessSessions(t *testing.T) {
	h := newHarness(t)
	for i, worker := range []string{"w1", "w1", "w1", "w2"} {
		id := fmt.Sprint("s", i)
		h.open(id, worker)
		h.ok(h.attachCmd(id, "c", 1))
		if i != 1 {
			h.ok(h.writeCmd(id, "c", 1, 0, put("k", "v")))
		}
	}
	h.ok(fenceCmd(h.owner("w1")))
	h.ok(h.inheritCmd("w2", "s0"))
	if got := h.s.RecentOwnerlessSessions(); len(got) != 1 || got[0].ID != "s2" {
		t.Errorf("got %v, want only s2", got)
	}
}
