package handoff

import (
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store"
	"github.com/baton-cluster/baton/test/explore/search"
)

// state is a state of the search: two cells, the delayed commands, and what clients have seen.
type state struct {
	cells [2]*cell
	// delayed holds commands that may take effect at any time, any number of times, or never.
	delayed [2]*command

	restarts, ticks, misses uint8
	closedSent              uint8 // the generations whose closed records the target has, as bits

	nonce          uint8 // of the session that exists, or 0
	opened         uint8 // nonces, as bits
	applied        [tick]bool
	sent, received uint8
	epoch          uint64 // the session's highest
	wrong          string
}

// world is the search.Model of one scope.
type world struct{ *catalog }

func newWorld(sc scope) world {
	return world{&catalog{scope: &sc, cells: map[string]*cell{}, commands: map[string]*command{}}}
}

func (w world) Init() state {
	w.mu.Lock()
	defer w.mu.Unlock()
	do := func(s *store.Store, m proto.Message) *wire.Result {
		res := applyEntry(s, 0, commandOf(m))
		if res.GetCode() != wire.Code_OK {
			panic(fmt.Sprintf("%v: %v", m, res.GetCode()))
		}
		return res
	}
	first, other := store.New(), store.New()
	applyEntry(first, firstStartUS, commandOf(&wire.InitCluster{ClusterId: []byte("c"), FeatureLevel: wire.FeatureLevel}))
	added := do(first, &wire.AddCell{Name: "second", LogId: []byte("2")})
	do(first, &wire.AddCell{Name: "third", LogId: []byte("3")})
	applyEntry(other, secondStartUS, commandOf(&wire.InitCluster{
		ClusterId: []byte(
			"c",
		),
		FeatureLevel: wire.FeatureLevel,
		Cell:         &wire.NewCell{Id: added.Cell, Name: "second", LogId: []byte("2"), Epochs: added.Epoch},
	}))
	owner := &wire.Owner{Worker: "a"}
	owner.Incarnation = do(first, registrationOf(owner)).Epoch
	do(other, registrationOf(&wire.Owner{Worker: "b"}))
	do(other, &wire.CopyRoster{Records: []*wire.CellRecord{first.Cells().Record(0)}})
	do(first, &wire.CopyRoster{Records: []*wire.CellRecord{other.Cells().Record(1)}})
	if w.scope.messages > 0 {
		do(first, w.scope.openOf(staying, plainNonce, owner))
	}
	r := do(first, w.scope.openOf(moving, tokenNonce, owner)).Row
	if w.scope.alarm {
		do(first, writeTo(r, &wire.Write{Timers: []*wire.TimerChange{{Id: &wire.TimerID{Name: "alarm"}, AfterUs: timerUS}}}))
	}
	return state{cells: [2]*cell{w.cellOf(first), w.cellOf(other)}, nonce: tokenNonce, opened: tokenNonce, epoch: r.Epoch}
}

// The values of Args[2] of a step.
const (
	atOnce = iota
	isDelayed
	arrivesLate
	inBothCells
)

func (w world) Steps(from *state, out []search.Step[state]) []search.Step[state] {
	add := func(s state, cmd *command, how uint8) {
		step := search.Step[state]{Next: s, Kind: uint8(cmd.kind), Args: [3]uint8{cmd.cell, cmd.arg, how}}
		if how == atOnce && cmd.kind < firstUnfair && s.misses == from.misses {
			step.Fair = uint8(cmd.kind)
		}
		if s != *from {
			out = append(out, step)
		}
	}
	free := slices.Index(from.delayed[:w.scope.delays], nil)
	for _, c := range from.cells {
		for _, cmd := range c.proposals {
			s := *from
			if !w.spend(&s, c, cmd) {
				continue
			}
			next := w.after(s, cmd)
			if next.cells == s.cells && next.closedSent == s.closedSent {
				next = *from // a refused command costs nothing
			}
			add(next, cmd, atOnce)
			if cmd.kind == tick && cmd.cell == 0 {
				i := slices.IndexFunc(s.cells[1].proposals, func(other *command) bool { return other.kind == tick })
				add(w.after(next, s.cells[1].proposals[i]), cmd, inBothCells)
			}
			if cmd.delayable && free >= 0 && !slices.Contains(s.delayed[:], cmd) {
				s.delayed[free] = cmd
				add(s, cmd, isDelayed)
			}
		}
	}
	for _, cmd := range from.delayed {
		if cmd != nil {
			add(w.after(*from, cmd), cmd, arrivesLate)
		}
	}
	return out
}

// spend reports whether the cell c may propose a command, and counts the command against the scope's bounds.
func (w world) spend(s *state, c *cell, cmd *command) bool {
	switch cmd.kind {
	case restartWorker:
		s.restarts++
	case tick:
		s.ticks++
	case dispatchMessages:
		if !s.cells[cmd.arg].hasReceiver {
			s.misses++
		}
	case sendMessage:
		return cmd.arg == s.sent+1
	case ownSlots:
		return !c.hasClosedIDs || s.closedSent&(1<<cmd.arg) != 0
	}
	return s.restarts <= w.scope.restarts && s.ticks <= w.scope.ticks && s.misses <= w.scope.misses
}

// after applies a command, and records what clients see of it.
func (w world) after(s state, cmd *command) state {
	before := s.cells[cmd.cell]
	out := w.apply(before, cmd)
	if cmd.kind == importRecords && out.accepted {
		s.closedSent |= 1 << cmd.arg
	}
	if out.next == before {
		return s
	}
	s.cells[cmd.cell] = out.next
	failIf := func(wrong bool, text string) {
		if wrong && s.wrong == "" {
			s.wrong = text
		}
	}
	switch cmd.kind {
	case open:
		failIf(s.nonce != 0, "two sessions have one id")
		failIf(s.opened&cmd.arg != 0, "an Open has worked twice")
		s.nonce, s.opened = cmd.arg, s.opened|cmd.arg
	case expire, closeSession:
		failIf(cmd.kind == expire && uint64(s.ticks)*tickUS < timerUS, "the TTL has ended early")
		failIf(out.next.row != nil, "the TTL is extended")
		s.nonce, s.applied = 0, [tick]bool{}
	case request, call, runAlarm:
		failIf(s.applied[cmd.kind], kindNames[cmd.kind]+" has taken effect twice")
		failIf(cmd.kind == runAlarm && uint64(s.ticks)*tickUS < timerUS, "the alarm has run early")
		s.applied[cmd.kind] = true
	case pivotWithoutFreeze:
		failIf(before.ownerValid, "the session is exported while its owner answers reads")
	case sendMessage:
		s.sent++
	case handleMessage:
		s.received++
		failIf(cmd.arg != s.received, "a message is repeated, or out of order")
	}
	if r := out.next.row; out.next.ownerValid && r.Epoch != before.row.GetEpoch() {
		failIf(r.Epoch <= s.epoch, "an epoch has not risen")
		s.epoch = r.Epoch
	}
	return s
}

func (w world) Check(s *state) string {
	a, b := s.cells[0], s.cells[1]
	switch {
	case s.wrong != "":
		return s.wrong
	case a.row != nil && b.row != nil:
		return "two cells have the session"
	case a.isHome && b.isHome:
		return "two cells have the slot"
	case s.nonce != 0 && (a.deniesIt || b.deniesIt):
		return "a cell reports that the session does not exist"
	case s.nonce != 0 && a.row == nil && b.row == nil && !a.hasParcel && !b.hasParcel:
		return "the session is lost"
	}
	for _, c := range s.cells {
		switch r := c.row; {
		case r == nil:
		case r.OpenNonce[0] != s.nonce:
			return "a session that has ended is back"
		case w.scope.alarm && len(r.Timers) == 0 && !s.applied[runAlarm]:
			return "the alarm is lost"
		case len(r.Timers) > 0 && r.Timers[0].DueUs > c.timeUS+timerUS, w.scope.ttl && r.ExpiresUs > c.timeUS+timerUS:
			return "more time is left than there ever was"
		}
	}
	return ""
}

// Settled reports whether all handoffs have ended, the session has an owner, and all messages have arrived.
func (w world) Settled(s *state) bool {
	home := s.cells[w.scope.handoffs%2]
	return home.ownedAt == int(w.scope.handoffs) && !s.cells[0].inHandoff && !s.cells[1].inHandoff &&
		(s.nonce == 0 || home.ownerValid) && s.received == s.sent
}

func (w world) Describe(_ *state, step *search.Step[state]) string {
	how := [...]string{
		atOnce:      "is applied",
		isDelayed:   "is sent, and delayed",
		arrivesLate: "arrives late",
		inBothCells: "is applied in both cells",
	}
	return fmt.Sprintf("cell %d: %s (%d) %s", step.Args[0], kindNames[step.Kind], step.Args[1], how[step.Args[2]])
}
