package explore

import (
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store"
)

// A new owner's part, modelled after failover.go of package worker. Whether a replica lets a client resume is decided by
// store.ResumeInherited itself.

// inheritedFirst is the small number for wire.InheritedFirst.
const inheritedFirst = 4

func isInherited(num uint8) bool { return inheritedFirst <= num && num < numberFirst }

// loggedNumber returns an attachment's number in the log, and smallNumber is its inverse.
func loggedNumber(num uint8) uint64 {
	switch {
	case num >= numberFirst:
		return 2*wire.InheritedFirst + uint64(num-numberFirst)
	case num >= inheritedFirst:
		return wire.InheritedFirst + uint64(num-inheritedFirst)
	}
	return uint64(num)
}

func smallNumber(number uint64) uint8 {
	switch {
	case number >= 2*wire.InheritedFirst:
		return numberFirst + uint8(number-2*wire.InheritedFirst)
	case number >= wire.InheritedFirst:
		return inheritedFirst + uint8(number-wire.InheritedFirst)
	}
	return uint8(number)
}

// hasInherited is the value of scope.inherits for a search that begins after a failover. That leaves room for a move.
const hasInherited = 2

// failOver gives the session to the second node, and starts the first again. No client has returned yet.
func (w *world) failOver(s *state) {
	before := *w.b.facts(s.head)
	s.nonces++
	w.lead(s, cmd{kind: kFence, inc: before.inc[0]})
	w.lead(s, cmd{kind: kInherit, epoch: w.row(&s.n[0]).epoch, to: 1, toInc: before.inc[1]})
	w.lead(s, cmd{kind: kRegister, num: s.nonces, inc: before.inc[0]})
	for i := range w.nodes {
		s.n[i] = node{view: s.head, up: 1, inc: w.b.facts(s.head).inc[i], next: numberFirst + 1}
	}
}

// localCommand is a command that a node tries on its own tables.
type localCommand struct {
	tables  uint32
	command cmd
}

// resume returns the slot of an Attach that the tables n answer without the log, or an empty slot.
func (b *book) resume(n uint32, attach cmd) slot {
	return b.resumes.get(localCommand{n, attach}, func() slot {
		res, number := store.ResumeInherited(b.rebuild(n).Reader, b.command(attach).GetAttach())
		if res == nil {
			return slot{}
		}
		attach.num = smallNumber(number)
		return slot{prop: b.props.small(prop{a: attach}), ans: b.answers.small(answer{a: b.result(res)})}
	})
}

// resume lets a client go on with its inherited attachment, and reports whether it may.
func (w *world) resume(s *state, i uint8, o op) bool {
	n := &s.n[i]
	isCurrent := w.trustsReplica(s, i, "the replica has the last result")
	if w.inherits == 0 || !isCurrent || o.epoch <= n.givenUp || n.act != 0 && w.row(n).epoch != o.epoch {
		return false
	}
	n.grp = w.b.resume(n.view, cmd{kind: kAttach, node: i, inc: n.inc, epoch: o.epoch, client: o.client})
	return n.grp.prop != 0
}

// withoutAbsent returns a row without the inherited attachments whose clients may still return.
func (w *world) withoutAbsent(n *node, number uint16) uint16 {
	r := w.b.rows.at(uint32(number))
	for c := range w.clients {
		if isInherited(r.num[c]) && n.link[c] != linkServed && r.epoch > n.givenUp {
			r.num[c] = 0
		}
	}
	return w.b.rows.small(r)
}

// agree reports whether an activation has the attachments of a row, except inherited ones.
func agree(activation, r *row) bool {
	for c, num := range r.num {
		if activation.num[c] != num && (activation.num[c] != 0 || !isInherited(num)) {
			return false
		}
	}
	return true
}

// detachDisconnected ends the time in which the clients of an inherited session may return.
func (x *stepper) detachDisconnected(i uint8) {
	w, n := x.w, &x.s.n[i]
	r := w.b.rows.at(uint32(w.b.facts(n.view).row))
	inherited := isInherited(r.num[0]) || isInherited(r.num[1])
	if !inherited || r.owner != i || r.inc != n.inc || r.epoch <= n.givenUp || w.drops("absent clients are detached") {
		return
	}
	x.add(fairTimeUp, stAbsent, i, 0, 0, func(t *state) {
		t.n[i].givenUp = r.epoch
		for c := range w.clients {
			if isInherited(r.num[c]) && n.link[c] != linkServed {
				t.n[i].enqueue(op{kind: opDetachAbsent, client: c, num: r.num[c], epoch: r.epoch})
			}
		}
		w.run(t, i)
	})
}
