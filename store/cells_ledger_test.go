package store

import (
	"errors"
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

// sessionIDs are the ids that a world uses.
var sessionIDs = []string{"s0", "s1", "s2", "s3", "s4", "s5", "s6", "s7", "{s0}a", "{s1}a"}

// ledger records what the clients of a world have seen. Its times are real time.
type ledger struct {
	sessions    map[string]*sessionEntry
	nonces      map[string]bool // of the Opens that have worked
	firstEpochs map[uint64]bool
	calls       map[callKey]bool
	keys        map[keyOfCall]uint64 // the time at which an idempotency key took effect
	messages    map[string]*messageEntry
	handled     map[route]int // the number of the last message
}

type callKey struct {
	firstEpoch, seq uint64
	window          string
}

// keyOfCall names an idempotency key. firstEpoch is 0 for a back end.
type keyOfCall struct{ firstEpoch, key uint64 }

type route struct {
	fromEpoch uint64
	to        string
}

// sessionEntry is the ledger's entry for an id.
type sessionEntry struct {
	exists  bool
	opens   int
	opened  *wire.CellVersion // the record of the cell that has opened it, after the Open
	revoked bool
	// in is the cell that has the row, and parcelIn the cell whose parcel is not imported yet.
	in, parcelIn *testCell
	// The following fields describe the row after the last entry of its cell. The times are 0 if there is none.
	row                *wire.SessionRow
	ownerValid         bool
	expiresUS, alarmUS uint64
	alarmLeftUS        uint64
	inbox              []*wire.Message
	versionsAtExport   []*wire.CellVersion
	pushes             []pushEntry
}

type pushEntry struct {
	payload string
	atUS    uint64
}

type messageEntry struct {
	number int
	// receiverOpens is the receiver's sessionEntry.opens if it existed when the message was sent.
	receiverOpens   int
	announced       bool // the sender's cell had the record under which that receiver was opened
	handled, failed bool
	finished        bool // it was handled without failure, returned or dropped
}

func newLedger() ledger {
	l := ledger{
		sessions: map[string]*sessionEntry{}, nonces: map[string]bool{}, firstEpochs: map[uint64]bool{}, calls: map[callKey]bool{},
		keys: map[keyOfCall]uint64{}, messages: map[string]*messageEntry{}, handled: map[route]int{},
	}
	for _, id := range sessionIDs {
		l.sessions[id] = &sessionEntry{row: &wire.SessionRow{}}
	}
	return l
}

// audit records the outcome of a command, and checks C1 to C9 and C11.
func (w *world) audit(c *testCell, cmd *wire.Command, res *wire.Result, events []state.Event) error {
	var errs []error
	if e := w.sessions[cmd.Session()]; e != nil && res.Code == wire.Code_OK {
		if cmd.GetWrite() != nil && !res.Duplicate {
			errs = append(errs, w.auditWrite(c, e, cmd.GetWrite()))
		}
		e.revoked = cmd.GetRevoke() != nil || e.revoked && cmd.GetLiftRevocation() == nil
	}
	if res.GetReply().GetReplayed() {
		w.seen["replayed key"]++
	}
	for _, id := range sessionIDs {
		if err := errors.Join(w.auditRow(c, id, cmd), w.auditLookups(id), w.auditListing(c, id)); err != nil {
			errs = append(errs, fmt.Errorf("session %s: %w", id, err))
		}
	}
	for _, e := range events {
		if e.Kind == state.EventDeadLetter || e.Kind == state.EventMessageDropped {
			errs = append(errs, w.auditFailure(e.Message, 0))
		}
	}
	for _, r := range c.s.Cells().Others() {
		id := r.GetId()
		if r.GetVersion() < c.versions[id] {
			errs = append(errs, fmt.Errorf("C8: the record of cell %d has gone back", id))
		}
		c.versions[id] = r.GetVersion()
	}
	return errors.Join(errs...)
}

// auditLookups checks how all cells would answer for an id.
func (w *world) auditLookups(id string) error {
	e, homes := w.sessions[id], 0
	for _, c := range w.cells {
		if c.s.Cluster().GetClusterId() == nil || c == e.in {
			continue
		}
		home := c.s.Cells().CheckHome(id) == wire.Code_OK
		switch homes += asInt(home); {
		case e.exists && (home || c.s.MissingSessionCode(id) != wire.Code_OTHER_CELL):
			return fmt.Errorf("C1: it does not exist for cell %d", c.id)
		case homes > 1:
			return errors.New("C1: two cells would open it")
		case home && c.s.Revoked(id, revokedIdentity, 1) != e.revoked:
			return fmt.Errorf("C6: revoked is not %v in cell %d", e.revoked, c.id)
		}
	}
	if e.parcelIn != nil && !e.parcelIn.s.Cells().HasExported(id) {
		return errors.New("C3: its parcel is lost")
	}
	return nil
}

// auditRow compares a cell's row of a session with the ledger, and records it.
func (w *world) auditRow(c *testCell, id string, cmd *wire.Command) (err error) {
	e := w.sessions[id]
	if !c.s.HasSession(id) {
		if e.in == c {
			return w.auditDeparture(c, id, cmd)
		}
		return nil
	}
	r, h := c.s.Row(id), c.s.Header(id)
	now := *e
	now.in, now.parcelIn, now.exists, now.row, now.ownerValid = c, nil, true, r, c.s.IsValid(h.Owner)
	now.expiresUS = w.realTime(c, c.s.ExpiryOf(h))
	now.alarmUS = w.realTime(c, h.DueUS())
	now.alarmLeftUS = state.TimeLeft(h.DueUS(), c.s.TimeUS())
	now.inbox = c.s.Inbox(id, 0, 1)
	switch {
	case now.ownerValid && (e.in != c || !proto.Equal(r.Owner, e.row.Owner)) && r.Epoch <= e.row.Epoch:
		err = fmt.Errorf("C5: epoch %d follows %d", r.Epoch, e.row.Epoch)
	case c.s.Revoked(id, revokedIdentity, 1) != e.revoked:
		err = fmt.Errorf("C6: revoked is not %v", e.revoked)
	case e.in == c:
	case cmd.GetOpen() != nil:
		err = w.auditOpen(e, r)
		now.opens, now.pushes = e.opens+1, nil
		now.opened = &wire.CellVersion{Cell: c.id, Version: c.s.Cells().Own().GetVersion()}
	default:
		err = w.auditImport(c, e, &now, cmd.GetImportSessions())
	}
	*e = now
	return err
}

// realTime converts a cell's log time, and keeps 0. A time in the past becomes the present.
func (w *world) realTime(c *testCell, us uint64) uint64 {
	if us == 0 {
		return 0
	}
	return w.nowUS + state.TimeLeft(us, c.s.TimeUS())
}

func (w *world) auditOpen(e *sessionEntry, r *wire.SessionRow) error {
	switch {
	case e.exists:
		return errors.New("C1: it is opened while it exists")
	case w.nonces[string(r.OpenNonce)]:
		return errors.New("C7: an Open has worked twice")
	case w.firstEpochs[r.FirstEpoch]:
		return errors.New("C5: its first epoch is not unique")
	}
	w.nonces[string(r.OpenNonce)], w.firstEpochs[r.FirstEpoch] = true, true
	return nil
}

// auditDeparture records that a row has left its cell.
func (w *world) auditDeparture(c *testCell, id string, cmd *wire.Command) error {
	e, pivot := w.sessions[id], cmd.GetPivot()
	e.in = nil
	switch {
	case cmd.GetClose() != nil || cmd.GetExpire() != nil || cmd.GetWrite().GetDelivery() != nil:
		e.exists = false
		if cmd.GetExpire() != nil {
			w.seen["expiry"]++
		}
		return nil
	case pivot != nil && (e.ownerValid && pivot.Attested == 0 || pivot.Change != e.row.Change),
		cmd.GetMoveIdle() != nil && len(e.row.Attachments) > 0,
		cmd.GetExportUnowned() != nil && e.ownerValid:
		return errors.New("C2: it is exported while its owner may serve it")
	}
	e.parcelIn, e.versionsAtExport = c, c.s.Cells().Versions()
	return nil
}

// auditImport compares an imported session with the session before its export.
func (w *world) auditImport(c *testCell, before, now *sessionEntry, cmd *wire.ImportSessions) error {
	if before.parcelIn == nil || before.row.FirstEpoch != now.row.FirstEpoch {
		return errors.New("C4: it is imported again")
	}
	w.seen[fmt.Sprintf("import, live %v, with an owner %v", cmd.GetLive(), now.ownerValid)]++
	if asleep := before.row.Owner.Worker == ""; asleep != (now.row.Owner.Worker == "") {
		return fmt.Errorf("D6: it was asleep: %v, and its owner is %v", asleep, now.row.Owner)
	} else if asleep {
		w.seen["sleeping import"]++
	}
	content := func(r *wire.SessionRow) *wire.SessionRow {
		p := proto.CloneOf(r)
		if !c.s.Header(r.Id).Pushes.Held { // they may have expired
			p.Outbox, p.OutboxPushes = nil, 0
		}
		p.Owner, p.Epoch, p.Change, p.Migration, p.History, p.Attachments, p.AttachHigh, p.ExpiresUs, p.Bytes = nil, 0, 0, 0, nil, nil, 0, 0, 0
		p.Clients = slices.DeleteFunc(p.Clients, func(v *wire.ClientWindow) bool {
			v.Attached = 0
			return string(v.Client) != testClient && !c.s.IsWindowOfValidNode(&state.Window{Client: string(v.Client)})
		})
		for _, a := range p.Timers {
			a.DueUs, a.Set, a.State = 0, 0, nil
		}
		return p
	}
	for _, v := range before.versionsAtExport {
		if cells := c.s.Cells(); cells.Record(v.Cell).GetVersion() < v.Version && !cells.List().HasRemoved(v.Cell) {
			return fmt.Errorf("C8: the target's record of cell %d is older than the source's", v.Cell)
		}
	}
	switch {
	case !proto.Equal(content(before.row), content(now.row)):
		return fmt.Errorf("C6: the row was %v, and is %v", content(before.row), content(now.row))
	case !slices.EqualFunc(before.inbox, now.inbox, func(a, b *wire.Message) bool { return a.Id == b.Id }):
		return errors.New("C6: its inbox has changed")
	case now.alarmUS < before.alarmUS || now.alarmLeftUS > before.alarmLeftUS:
		return fmt.Errorf("C6: its alarm was due at %d, and is due at %d", before.alarmUS, now.alarmUS)
	case now.expiresUS != 0 && now.expiresUS < before.expiresUS:
		return fmt.Errorf("C6: its TTL ended at %d, and ends at %d", before.expiresUS, now.expiresUS)
	}
	for i, p := range before.pushes {
		got, _ := c.s.PushesAfter(now.row.Id, uint64(i), 1)
		if w.nowUS < p.atUS+state.PushLifeUS && len(before.pushes)-i <= wire.PastPushesMax &&
			(len(got) == 0 || string(got[0].Payload) != p.payload) {
			return fmt.Errorf("C6: push %d is missing from its history", i+1)
		}
	}
	return nil
}

// auditWrite records a Write that has taken effect. e describes the session before it.
func (w *world) auditWrite(c *testCell, e *sessionEntry, cmd *wire.Write) error {
	for _, p := range cmd.Pushes {
		e.pushes = append(e.pushes, pushEntry{string(p), w.nowUS})
	}
	for _, m := range cmd.Sends {
		if w.messages[string(m.Payload)] != nil {
			return errors.New("a Write has sent its message twice")
		}
		receiver := w.sessions[m.To]
		w.messages[string(m.Payload)] = &messageEntry{
			number: len(w.messages) + 1, receiverOpens: receiver.opens * asInt(receiver.exists),
			announced: c.s.Cells().Record(receiver.opened.GetCell()).GetVersion() >= receiver.opened.GetVersion(),
		}
	}
	switch {
	case cmd.GetDelivery() != nil:
		return w.auditDelivery(e, cmd.GetDelivery())
	case cmd.GetTimer() != nil:
		w.seen["alarm"]++
		return nil
	case cmd.GetHook() != nil:
		return nil
	}
	caller, record := cmd.GetNode().GetCaller(), cmd.GetNode().GetRecord()
	call := callKey{e.row.FirstEpoch, cmd.Reply.Seq, string(cmd.GetClient().GetInstance()) + state.NodeWindowName(caller)}
	if w.calls[call] {
		return errors.New("C6, C8: a call has taken effect twice")
	}
	w.calls[call] = true
	if row := c.s.Cells().
		AnyWorker(caller.GetWorker()); caller != nil &&
		(row.GetIncarnation() != caller.Incarnation || row.GetState() == wire.WorkerState_WORKER_STATE_FENCED) {
		return errors.New("C8: the caller's incarnation has ended")
	}
	if record == nil {
		return nil
	}
	key := keyOfCall{e.row.FirstEpoch * uint64(asInt(!wire.IsShareOfBackend(record.Share))), record.KeyLow}
	if atUS, used := w.keys[key]; !used {
		w.keys[key] = w.nowUS
	} else if w.nowUS <= atUS+state.RecordLifeUS {
		return errors.New("C6: an idempotency key has taken effect twice")
	}
	return nil
}

func (w *world) auditDelivery(e *sessionEntry, d *wire.Delivery) error {
	m := e.inbox[0]
	switch {
	case m.ExpiresUs != 0:
		return nil
	case m.Failure != wire.Code_OK:
		return w.auditFailure(m, e.row.FirstEpoch)
	}
	entry, r := w.messages[string(m.Payload)], route{m.FromEpoch, m.To}
	if entry.handled || entry.finished || entry.number <= w.handled[r] {
		return fmt.Errorf("C9: message %s is repeated, or out of order", m.Payload)
	}
	if entry.receiverOpens != 0 && entry.receiverOpens != e.opens {
		return fmt.Errorf("C11: message %s has reached a later session", m.Payload)
	}
	w.handled[r], entry.handled = entry.number, true
	entry.failed, entry.finished = d.Failure != wire.Code_OK, d.Failure == wire.Code_OK
	w.seen["message"]++
	return nil
}

// auditFailure records that a message has returned to the session with the given first epoch, or was dropped if that is 0.
func (w *world) auditFailure(m *wire.Message, firstEpoch uint64) error {
	entry, sender, receiver := w.messages[string(m.Payload)], w.sessions[m.From], w.sessions[m.To]
	switch {
	case entry.finished:
		return fmt.Errorf("C9: message %s has two outcomes", m.Payload)
	case !entry.failed && receiver.exists && receiver.opens == entry.receiverOpens && entry.announced:
		return fmt.Errorf("C9: message %s has failed, although its receiver exists", m.Payload)
	case firstEpoch == 0 && sender.exists && sender.row.FirstEpoch == m.FromEpoch:
		return fmt.Errorf("C9: message %s is dropped, although its sender exists", m.Payload)
	case firstEpoch != 0 && firstEpoch != m.FromEpoch:
		return fmt.Errorf("C9: message %s has returned to another session", m.Payload)
	}
	entry.finished = true
	w.seen[fmt.Sprint("failed message, returned ", firstEpoch != 0)]++
	return nil
}
