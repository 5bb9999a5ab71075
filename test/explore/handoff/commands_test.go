package handoff

import (
	"fmt"
	"math"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store"
	tables "github.com/baton-cluster/baton/store/state"
)

const (
	// moving is the session whose slot moves. staying remains in the first cell.
	moving, staying = "moving", "staying"

	second = uint64(1_000_000)
	// A tick outlasts the token and its closed record. An alarm and a short TTL need two ticks.
	tickUS, tokenUS, timerUS = 100 * second, 50 * second, 150 * second
	// The first cell's log time is far ahead of the second's.
	firstStartUS, secondStartUS = 1000 * second, 10 * second
	neverUS                     = 1_000_000 * second

	// The nonces of the session's two Opens. The first comes from a single-use token.
	tokenNonce, plainNonce = 1, 2
)

var (
	client = []byte("client")
	// caller is a worker of a third cell, which has no store here.
	caller = &wire.Owner{Worker: "caller", Incarnation: 7}
)

type kind uint8

// The kinds before firstUnfair happen unless something goes wrong, the lowest first.
const (
	assign kind = iota + 1
	copyRoster
	settleMessages
	deliverMessages
	dispatchMessages
	handleMessage
	importByLeader
	offerSlots
	expectSlots
	cedeSlots
	importRecords
	ownSlots
	forgetSlots
	moveIdle
	pivot
	beginMigration
	abortMigration

	importByTarget
	pivotWithoutFreeze
	restartWorker
	attach
	request
	call
	learnOfCaller
	closeSession
	open
	sendMessage
	runAlarm
	expire
	tick

	firstUnfair = importByTarget
)

var kindNames = [...]string{
	assign:             "Assign",
	copyRoster:         "CopyRoster",
	settleMessages:     "SettleMessages",
	deliverMessages:    "DeliverMessages",
	dispatchMessages:   "DispatchMessages",
	handleMessage:      "a message's handler",
	importByLeader:     "the leader's import",
	offerSlots:         "OfferSlots",
	expectSlots:        "ExpectSlots",
	cedeSlots:          "CedeSlots",
	importRecords:      "the import of closed records",
	ownSlots:           "OwnSlots",
	forgetSlots:        "ForgetSlots",
	moveIdle:           "MoveIdle",
	pivot:              "CommitPivot",
	beginMigration:     "BeginMigration",
	abortMigration:     "AbortMigration",
	importByTarget:     "the target's import",
	pivotWithoutFreeze: "CommitPivot without a freeze",
	restartWorker:      "a restart of the worker",
	attach:             "Attach",
	request:            "the client's request",
	call:               "the foreign node's call",
	learnOfCaller:      "the caller's record",
	closeSession:       "Close",
	open:               "Open",
	sendMessage:        "a Write with a message",
	runAlarm:           "the alarm's handler",
	expire:             "Expire",
	tick:               "a tick",
}

// command is a command for the log of one cell.
type command struct {
	kind kind
	cell uint8
	// arg is a generation, a nonce, a message's number, a record's version or the cell of a batch.
	arg       uint8
	proto     *wire.Command
	elapsedUS uint64
	delayable bool
}

// facts are the values that the search reads from a store.
type facts struct {
	row          *wire.SessionRow // of the moving session
	ownerValid   bool
	timeUS       uint64
	deniesIt     bool // the cell reports that the session does not exist
	hasParcel    bool
	hasReceiver  bool // of the scope's messages
	isHome       bool
	ownedAt      int  // the generation of the cell's claim on the slot, or -1
	inHandoff    bool // as source or target
	hasClosedIDs bool // that must precede OwnSlots
	// proposals holds the commands that follow from this state, including some that the store must refuse.
	proposals []*command
}

// proposer collects the proposals of one state.
type proposer struct {
	*catalog
	facts
	s           *store.Store
	self, other uint8
	worker      *wire.Owner
}

func (k *catalog) factsOf(s *store.Store) facts {
	cells, slot := s.Cells(), &wire.Handoff{First: wire.SlotOf(moving), Count: 1}
	own, loc := cells.Own(), s.Location(moving)
	p := &proposer{catalog: k, s: s, self: uint8(cells.ID()), other: 1 - uint8(cells.ID()), worker: ownerOf(s.Workers()[0])}
	p.facts = facts{
		row: s.Row(
			moving,
		),
		ownerValid: loc.GetValid(),
		timeUS:     s.TimeUS(),
		deniesIt:   !loc.GetFound() && loc.GetGone() != wire.Code_OTHER_CELL,
		hasParcel: cells.HasExported(
			moving,
		),
		hasReceiver: s.Row(k.scope.receiver) != nil,
		ownedAt:     -1,
		inHandoff:   own.GetOutgoing() != nil || own.GetIncoming() != nil,
	}
	for _, run := range own.GetSlots() {
		if run.GetFirst() <= slot.First && slot.First < run.GetFirst()+run.GetCount() {
			p.ownedAt, p.isHome = int(run.GetGeneration()), cells.Row().GetCeded() == nil
		}
	}
	p.proposeHandoff(own)
	p.proposeForSession()
	p.proposeForMessages()
	p.proposeFaults()
	return p.facts
}

// local adds a command for this cell. It takes effect at once or never: test/explore covers the delayed commands of
// one cell.
func (p *proposer) local(k kind, arg uint8, m proto.Message) {
	p.proposals = append(p.proposals, &command{kind: k, cell: p.self, arg: arg, proto: commandOf(m)})
}

// send adds a command that may be delayed and repeated.
func (p *proposer) send(k kind, cell, arg uint8, m proto.Message) {
	p.proposals = append(p.proposals, p.delayable(&command{kind: k, cell: cell, arg: arg, proto: commandOf(m)}))
}

// proposeHandoff adds the commands of the cell's leader. They follow from its log alone, so they also stand for a
// leader that has crashed at any step, and for two leaders at once.
func (p *proposer) proposeHandoff(own *wire.CellRecord) {
	cells, roster := p.s.Cells(), &wire.CopyRoster{}
	for _, v := range cells.Versions() {
		if v.GetCell() != uint32(p.other) {
			roster.Records = append(roster.Records, cells.Record(v.GetCell()))
		}
	}
	p.send(copyRoster, p.other, uint8(own.GetVersion()), roster)
	h := own.GetOutgoing()
	if h == nil {
		if next := uint8(own.GetGeneration() + 1); p.isHome && next <= p.scope.handoffs {
			h = &wire.Handoff{
				Generation: uint64(next),
				Source:     uint32(p.self),
				Target:     uint32(p.other),
				First:      wire.SlotOf(moving),
				Count:      1,
			}
			p.send(expectSlots, p.other, next, &wire.ExpectSlots{Handoff: h, FeatureLevel: wire.FeatureLevel})
			p.send(offerSlots, p.self, next, &wire.OfferSlots{Handoff: h})
		}
		return
	}
	generation := uint8(h.GetGeneration())
	page := func() *wire.ImportSessions {
		cmd := &wire.ImportSessions{}
		cells.Address(cmd, h)
		return cmd
	}
	if parcel := cells.Parcel(moving); parcel != nil {
		byLeader := page()
		byLeader.Parcels = []*wire.Parcel{parcel}
		new(tables.ParcelReader).Read(cells, parcel, byLeader, math.MaxInt)
		byTarget := proto.CloneOf(byLeader)
		byTarget.Live, byTarget.Warm = true, [][]byte{client}
		p.send(importByLeader, p.other, generation, byLeader)
		if !parcel.GetIdle() {
			p.send(importByTarget, p.other, generation, byTarget)
		}
	}
	p.send(forgetSlots, p.self, generation, &wire.ForgetSlots{Handoff: h})
	if cells.OwnSlots() == nil {
		p.send(cedeSlots, p.self, generation, &wire.CedeSlots{Handoff: h})
		p.proposeExport()
		return
	}
	closed := page()
	if closed.Rows, _ = cells.ScanRecords(h, ""); len(closed.Rows) > 0 {
		p.hasClosedIDs = true
		p.send(importRecords, p.other, generation, closed)
	}
	p.send(ownSlots, p.other, generation, cells.OwnSlots())
}

func (p *proposer) proposeExport() {
	r, target := p.row, ownerOf(p.s.Cells().Record(uint32(p.other)).GetWorkers()[0])
	switch {
	case r.GetMigration() != 0:
		p.local(pivot, 0, &wire.CommitPivot{Migration: r.Migration, Change: r.Change, Attested: r.Migration})
		p.local(pivotWithoutFreeze, 0, &wire.CommitPivot{Migration: r.Migration, Change: r.Change})
		p.local(abortMigration, 0, &wire.AbortMigration{Migration: r.Migration})
	case !p.ownerValid:
	case len(r.Attachments) > 0:
		p.local(beginMigration, 0, &wire.BeginMigration{
			Nonce: fmt.Append(
				nil,
				p.s.Index(),
			),
			Session:     moving,
			SourceEpoch: r.Epoch,
			Source:      r.Owner,
			Target:      target,
			DeadlineUs:  neverUS,
		})
	default:
		p.local(moveIdle, 0, &wire.MoveIdle{
			Source:  r.Owner,
			Number:  p.s.Index(),
			Moves:   []*wire.PlannedMove{{Session: moving, Epoch: r.Epoch}},
			Targets: []*wire.Owner{target},
		})
	}
}

func (p *proposer) proposeForSession() {
	r, sc := p.row, p.scope
	if sc.reopens && r == nil {
		p.local(open, tokenNonce, sc.openOf(moving, tokenNonce, p.worker))
		p.local(open, plainNonce, sc.openOf(moving, plainNonce, p.worker))
	}
	if r == nil {
		return
	}
	if sc.ttl {
		p.local(expire, 0, &wire.Expire{Session: moving, Epoch: r.Epoch})
	}
	if !p.ownerValid {
		p.local(assign, 0, &wire.Assign{Session: moving, Replaces: r.Epoch, Owner: p.worker})
		return
	}
	if sc.reopens {
		p.local(closeSession, 0, &wire.CloseSession{Session: moving, Epoch: r.Epoch, Owner: r.Owner})
	}
	if sc.client && len(r.Attachments) == 0 {
		p.local(
			attach,
			0,
			&wire.Attach{Session: moving, Epoch: r.Epoch, Owner: r.Owner, Client: client, Number: r.AttachHigh + 1, Fresh: true},
		)
	} else if sc.request {
		p.local(
			request,
			0,
			writeTo(
				r,
				&wire.Write{Origin: &wire.Write_Client{Client: &wire.ClientOrigin{Instance: client, Seq: 1}}, Reply: &wire.Reply{Seq: 1}},
			),
		)
	}
	if sc.call {
		p.local(
			call,
			0,
			writeTo(r, &wire.Write{Origin: &wire.Write_Node{Node: &wire.NodeOrigin{Caller: caller, Seq: 1}}, Reply: &wire.Reply{Seq: 1}}),
		)
	}
	for _, a := range r.Timers {
		p.local(runAlarm, 0, writeTo(r, &wire.Write{Origin: &wire.Write_Timer{Timer: &wire.TimerOrigin{Id: a.Id, Set: a.Set}}}))
	}
}

func (p *proposer) proposeForMessages() {
	cells, sc := p.s.Cells(), p.scope
	if r := p.s.Row(sc.sender); r != nil {
		for n := range sc.messages {
			p.local(
				sendMessage,
				n+1,
				writeTo(r, &wire.Write{Sends: []*wire.Message{{To: sc.receiver, Method: "m", Payload: []byte{n + 1}}}}),
			)
		}
	}
	for _, m := range p.s.Inbox(sc.receiver, 0, 1) {
		p.local(
			handleMessage,
			m.Payload[0],
			writeTo(p.s.Row(sc.receiver), &wire.Write{Origin: &wire.Write_Delivery{Delivery: &wire.Delivery{Id: m.Id}}}),
		)
	}
	waits := false
	cells.OutgoingInboxes("", func(uint32) bool { return false }, func(string) bool { waits = true; return false })
	for _, to := range []uint8{p.self, p.other} {
		link := cells.Link(uint32(to))
		if batch := cells.PendingBatch(uint32(to)); batch != nil {
			p.send(deliverMessages, to, uint8(batch.Number), batch)
		} else if waits && (sc.sender != moving || p.row.GetMigration() == 0) { // else the batch would be empty
			p.send(
				dispatchMessages,
				p.self,
				to,
				&wire.DispatchMessages{Cell: uint32(to), Number: link.GetSent() + 1, Inboxes: []string{sc.receiver}},
			)
		}
		if link.GetReceived() > 0 {
			p.send(
				settleMessages,
				to,
				uint8(link.Received),
				&wire.SettleMessages{Cell: uint32(p.self), Number: link.Received, Receipts: link.Receipts},
			)
		}
	}
}

func (p *proposer) proposeFaults() {
	if p.scope.restarts > 0 {
		p.local(restartWorker, 0, registrationOf(p.worker))
	}
	if p.scope.ticks > 0 {
		p.local(tick, 0, &wire.Tick{})
		p.proposals[len(p.proposals)-1].elapsedUS = tickUS
	}
	for i, state := range []wire.WorkerState{wire.WorkerState_WORKER_STATE_ACTIVE, wire.WorkerState_WORKER_STATE_FENCED} {
		workers := []*wire.WorkerRow{{Id: caller.Worker, Incarnation: caller.Incarnation, State: state}}
		if p.scope.call {
			p.local(
				learnOfCaller,
				uint8(i+1),
				&wire.CopyRoster{Records: []*wire.CellRecord{{Id: 2, Version: uint64(i + 1), Workers: workers}}},
			)
		}
	}
}

func (sc *scope) openOf(session string, nonce uint8, owner *wire.Owner) *wire.OpenSession {
	o := &wire.OpenSession{
		Session:    session,
		Nonce:      []byte{nonce},
		SecretHash: []byte("hash"),
		TtlUs:      neverUS,
		Owner:      owner,
		DeadlineUs: neverUS,
	}
	if nonce == tokenNonce {
		o.DeadlineUs = firstStartUS + tokenUS
	}
	if sc.ttl && session == moving {
		o.TtlUs = timerUS
	}
	return o
}

// registrationOf returns the registration of a worker's next incarnation, which proves that old has ended.
func registrationOf(old *wire.Owner) *wire.RegisterWorker {
	return &wire.RegisterWorker{
		Id:          old.Worker,
		Nonce:       fmt.Append(nil, old.Incarnation),
		Predecessor: old.Incarnation,
		Place:       &wire.Place{Boot: "boot", Inode: 1, Local: true},
	}
}

// writeTo addresses a Write to the owner of r. Without an origin it is a hook's.
func writeTo(r *wire.SessionRow, w *wire.Write) *wire.Write {
	w.Session, w.Epoch, w.Owner = r.Id, r.Epoch, r.Owner
	if w.Origin == nil {
		w.Origin, w.Seen = &wire.Write_Hook{Hook: &wire.HookOrigin{}}, r.Change
	}
	return w
}

func ownerOf(w *wire.WorkerRow) *wire.Owner {
	return &wire.Owner{Worker: w.GetId(), Incarnation: w.GetIncarnation()}
}

// commandOf returns the Command whose kind is m.
func commandOf(m proto.Message) *wire.Command {
	c := &wire.Command{}
	kinds := c.ProtoReflect().Descriptor().Oneofs().ByName("kind").Fields()
	for i := range kinds.Len() {
		if kinds.Get(i).Message() == m.ProtoReflect().Descriptor() {
			c.ProtoReflect().Set(kinds.Get(i), protoreflect.ValueOfMessage(m.ProtoReflect()))
		}
	}
	return c
}
