package store

import (
	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/wire"
)

// The readers in this file collect the content of ImportSessions commands in the source's cell. Idempotency
// records and push history are immutable facts, so they stay in the source's tables until they expire.

// parcelPushBytesMax bounds a parcel together with its push history, which loses its oldest pushes beyond that.
const parcelPushBytesMax = wire.ParcelBytesMax + 512<<10

// Parcel returns an exported session with its push history, and the idempotency records of its id. The target
// must have the records no later than the parcel. The parcel is nil if the session is not exported. In an
// unreconciled cell, every session counts as exported.
func (c Cells) Parcel(session string) (*wire.Parcel, []*wire.IdempotencyRecord) {
	kept, ok := c.s.cells.exported.Get(session)
	if !ok {
		kept = c.s.recoveredParcel(session)
	}
	if kept == nil {
		return nil, nil
	}
	p := &wire.Parcel{
		Row: kept.Row, Inbox: kept.Inbox, Outgoing: kept.Outgoing, Revocations: kept.Revocations,
		TimeUs: kept.TimeUs, Epochs: kept.Epochs, Target: kept.Target, Idle: kept.Idle, TargetRecoveredUs: kept.TargetRecoveredUs,
	}
	if own := c.s.pushes.byFirstEpoch[p.Row.GetFirstEpoch()]; own != nil {
		from := len(own.list)
		for size := uint64(proto.Size(p)); from > 0 && size+own.list[from-1].size() <= parcelPushBytesMax; from-- {
			size += own.list[from-1].size()
		}
		for _, q := range own.list[from:] {
			p.Pushes = append(p.Pushes, &wire.Push{Seq: q.seq, Payload: q.payload})
		}
	}
	var records []*wire.IdempotencyRecord
	for v := range c.s.records.ofSession(wire.SessionHash(session)) {
		records = append(records, c.recordToSend(v))
	}
	return p, records
}

func (c Cells) recordToSend(v *record) *wire.IdempotencyRecord {
	p := &wire.IdempotencyRecord{Call: &wire.KeyedCall{}, Reply: &wire.Reply{}}
	v.fillProto(p)
	p.Position, p.UntilUs = 0, timeLeft(v.untilUS, c.s.EntryTimeUS())
	return p
}

func timeLeft(untilUS, nowUS uint64) uint64 { return untilUS - min(untilUS, nowUS) }

// scanMax bounds the rows that one call of a Scan method examines, because the caller holds the state's lock.
const scanMax = 4096

// ScanSessions continues a scan for the sessions in the slots of h, after the id after. It returns the last id
// that it has examined, or "" at the end.
func (c Cells) ScanSessions(h *wire.Handoff, after string) (found []Summary, last string) {
	n := 0
	c.s.sessions.Ascend(slot{live: rowWithID(after + "\x00")}, func(e slot) bool {
		if h.Contains(wire.SlotOf(e.id())) {
			found = append(found, c.s.summary(c.s.rowOf(e)))
		}
		if n++; n == scanMax {
			last = e.id()
		}
		return n < scanMax
	})
	return found, last
}

// ScanRecords continues a scan for idempotency records after the position after, and returns the last position
// that it has examined, or 0 at the end. It finds the records in the slots of h, because the records of ended
// sessions are not sent with a parcel.
func (c Cells) ScanRecords(h *wire.Handoff, after uint64) (found []*wire.IdempotencyRecord, last uint64) {
	n := 0
	c.s.records.byPosition.Ascend(after+1, func(position uint64, v *record) bool {
		if h.Contains(uint32(v.sessionHash % wire.Slots)) {
			found = append(found, c.recordToSend(v))
		}
		if n++; n == scanMax {
			last = position
		}
		return n < scanMax
	})
	return found, last
}

// OwnSlots returns the command that gives the ceded slots to their target, or nil. Call it after ScanClosed: the
// target's open clock must pass the deadlines of the closed records that this cell has dropped since CedeSlots (C7).
func (c Cells) OwnSlots() *wire.OwnSlots {
	cmd := proto.CloneOf(c.s.cells.row.GetCeded())
	if cmd != nil {
		cmd.ClockUs = c.s.openClockUS()
	}
	return cmd
}

// ScanClosed is like ScanSessions for closed records. It finds all records of an id together.
func (c Cells) ScanClosed(h *wire.Handoff, after string) (found []*wire.Closed, last string) {
	n, current := 0, ""
	c.s.closed.Ascend(&closed{session: after + "\x00"}, func(v *closed) bool {
		if n++; n > scanMax && v.session != current {
			last = current
			return false
		}
		if current = v.session; h.Contains(wire.SlotOf(v.session)) {
			p := v.proto()
			p.UntilUs = timeLeft(v.untilUS, c.s.EntryTimeUS())
			found = append(found, p)
		}
		return true
	})
	return found, last
}

// ScanRevocations is like ScanClosed for the revocations of single sessions.
func (c Cells) ScanRevocations(h *wire.Handoff, after string) (found []*wire.Revocation, last string) {
	n, current := 0, ""
	c.s.revocations.Ascend(&revocation{session: after + "\x00"}, func(v *revocation) bool {
		if n++; n > scanMax && v.session != current {
			last = current
			return false
		}
		if current = v.session; h.Contains(wire.SlotOf(v.session)) {
			p := v.proto()
			if p.UntilUs != 0 {
				p.UntilUs = max(timeLeft(v.untilUS, c.s.timeUS), 2)
			}
			found = append(found, p)
		}
		return true
	})
	return found, last
}
