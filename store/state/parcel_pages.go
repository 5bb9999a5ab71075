package state

import (
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/table"
)

// The readers in this file collect the content of ImportSessions commands in the source's cell. Each call reads a
// bounded part, because the caller holds the state's lock.

// scanMax bounds the rows that one call of a Scan method examines.
const scanMax = 512

// Address completes a command for the target of a handoff with this cell's roster and times. Call it after reading the content.
func (c Cells) Address(cmd *wire.ImportSessions, h *wire.Handoff) {
	cmd.Handoff, cmd.Roster, cmd.ClockUs, cmd.TimeUs, cmd.EntryTimeUs = h, c.Versions(), c.OpenClockUS(), c.r.TimeUS(), c.r.EntryTimeUS()
}

// ParcelReader reads what the target must have no later than a parcel: the records of its id, and the rows in its spaces.
// Of the items it reads only the last changes, if a copy has sent the rest.
type ParcelReader struct {
	// Whole makes it read all items in any case. UsedCopy reports that it has relied on a copy.
	Whole, UsedCopy bool

	part  int    // 0 for the records, and then the index of a space plus one
	after []byte // the key of the last row in that part
}

// Read adds about maxBytes to into, and returns the bytes that it has added. more is false once it has added everything.
func (p *ParcelReader) Read(c Cells, parcel *wire.Parcel, into *wire.ImportSessions, maxBytes int) (added int, more bool) {
	s, _ := HeaderOf(parcel) // this cell has encoded it
	for spaces := s.Spaces(); p.part <= len(spaces); p.part, p.after = p.part+1, nil {
		if p.part == 1+len(spaces)-len(s.collections) && !p.Whole {
			if copied := c.ItemCopy(s.ID); copied != nil && copied.ScannedAll {
				piece, more := c.lastChanges(s, copied, p.after, maxBytes-added)
				p.UsedCopy = true
				if piece.Bytes > 0 {
					into.Pieces, p.after = append(into.Pieces, piece.ItemPiece), piece.Settle.ChangedTo
				}
				return added + piece.Bytes, more
			}
		}
		var rows []table.Row
		if p.part == 0 {
			from := SessionKey(nil, s.ID)
			rows, more = table.Traveling(c.r, from, append(from[:len(from)-1:len(from)-1], 1), p.after, maxBytes-added)
			into.Rows = append(into.Rows, wireRows(rows)...)
		} else if rows, more = spaces[p.part-1].Page(c.r, p.after, maxBytes-added); len(rows) > 0 {
			into.Pages = append(
				into.Pages,
				&wire.ParcelPage{Session: s.ID, Space: uint32(p.part - 1), Hash: spaces[p.part-1].Hash(), Rows: wireRows(rows)},
			)
		}
		for _, row := range rows {
			p.after, added = row.Key, added+len(row.Key)+len(row.Value)
		}
		if more {
			break
		}
	}
	return added, more
}

func wireRows(rows []table.Row) (list []*wire.Row) {
	for _, row := range rows {
		list = append(list, &wire.Row{Key: row.Key, Value: row.Value})
	}
	return list
}

// ScanSessions continues a scan for the sessions in the slots of h, by slot and id, after the session after. It returns
// the last id that it has examined, or "" at the end.
func (c Cells) ScanSessions(h *wire.Handoff, after string) (found []Summary, last string) {
	from := table.NewKey().Uint(uint64(h.GetFirst()))
	if after != "" {
		from = SessionKey(nil, after).Next()
	}
	for s := range Sessions.Scan(c.r, table.Range{From: from}) {
		if !h.Contains(wire.SlotOf(s.ID)) {
			break
		}
		if found = append(found, c.r.summary(s)); len(found) == scanMax {
			return found, s.ID
		}
	}
	return found, ""
}

// recordBytesMax bounds the rows that one call of ScanRecords returns.
const recordBytesMax = 1 << 20

// ScanRecords is like ScanSessions for the records that outlive their sessions, such as closed and idempotency records.
// They are immutable facts, so they stay in the source's tables until they expire, or an erasure removes them.
func (c Cells) ScanRecords(h *wire.Handoff, after string) (found []*wire.Row, last string) {
	from, to := table.NewKey().Uint(uint64(h.GetFirst())), table.NewKey().Uint(uint64(h.GetFirst()+h.GetCount()))
	rows, more := table.Traveling(c.r, from, to, []byte(after), recordBytesMax)
	if more {
		last = string(rows[len(rows)-1].Key)
	}
	return wireRows(rows), last
}

// ScanRevocations is like ScanSessions for the revocations of single sessions. It finds all records of an id together.
// Their UntilUs is the time left.
func (c Cells) ScanRevocations(h *wire.Handoff, after string) (found []*wire.Revocation, last string) {
	n, current := 0, ""
	for v := range Revocations.Scan(c.r, table.Range{From: table.NewKey().Tail(after + "\x01")}) {
		if n++; n > scanMax && v.Session != current {
			return found, current
		}
		current = v.Session
		if h.Contains(wire.SlotOf(v.Session)) {
			if v.UntilUs != 0 {
				v.UntilUs = max(TimeLeft(v.UntilUs, c.r.TimeUS()), 1)
			}
			found = append(found, v)
		}
	}
	return found, ""
}

// OwnSlots returns the command that gives the ceded slots to their target, or nil. Call it after ScanRecords: the
// target's open clock must pass the deadlines of the closed records that this cell has dropped since CedeSlots (C7).
func (c Cells) OwnSlots() *wire.OwnSlots {
	ceded := c.Row().GetCeded()
	if ceded == nil {
		return nil
	}
	return &wire.OwnSlots{Handoff: ceded.GetHandoff(), Exported: ceded.GetExported(), Epochs: ceded.GetEpochs(), ClockUs: c.OpenClockUS()}
}
