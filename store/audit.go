package store

import (
	"slices"

	"github.com/baton-cluster/baton/internal/wire"
)

// act is the audit record of an operator's access to a session (wire.OperatorAct).
// Records are kept per cluster, not per session, so that they outlive a closed session
// and their number is bounded.
type act struct {
	session, action, detail, by string

	wallUS int64
	index  uint64
	times  uint64
}

// equalExceptTime reports whether two audit records differ only in their times.
func (a act) equalExceptTime(b act) bool {
	return a.session == b.session && a.action == b.action && a.detail == b.detail && a.by == b.by
}

// applyNoteAct adds an audit record. A repeated action only increments its record's
// count, so that a program that polls one key does not push out other records.
func (s *Store) applyNoteAct(c *wire.NoteAct, res *wire.Result) {
	if !validLabel(c.GetAct()) {
		res.Code = wire.Code_BAD_REQUEST
		return
	}
	r := s.row(c.GetSession())
	if r == nil {
		res.Code = s.missingSessionCode(c.GetSession())
		return
	}
	a := act{
		session: c.GetSession(), action: c.GetAct(), detail: truncateNote(c.GetDetail()), by: truncateNote(c.GetBy()),
		wallUS: s.wallUS, index: s.index, times: 1,
	}
	acts := slices.Clone(s.acts)
	if i := slices.IndexFunc(acts, a.equalExceptTime); i >= 0 {
		a.times += acts[i].times
		acts = slices.Delete(acts, i, i+1)
	} else if len(acts) >= wire.OperatorActsMax {
		acts = slices.Delete(acts, 0, 1)
	}
	s.setAuditRecords(append(acts, a))
	res.Epoch = r.firstEpoch
}

func (s *Store) setAuditRecords(acts []act) {
	s.acts, s.actsSum = acts, 0
	if len(acts) > 0 {
		s.actsSum = s.h.hashAuditRecords(acts)
	}
}

// AuditRecords returns the audit records of a session, oldest first, or all records for the
// empty id.
func (s *Store) AuditRecords(session string) []*wire.OperatorAct {
	var list []*wire.OperatorAct
	for _, a := range s.acts {
		if session == "" || a.session == session {
			list = append(list, &wire.OperatorAct{
				Session: a.session, Act: a.action, Detail: a.detail, By: a.by, WallUs: a.wallUS, Index: a.index, Times: a.times,
			})
		}
	}
	return list
}

// loadAuditRecords rebuilds the audit records from a snapshot. ok is false if they are invalid.
func loadAuditRecords(list []*wire.OperatorAct) (acts []act, ok bool) {
	if len(list) > wire.OperatorActsMax {
		return nil, false
	}
	for _, p := range list {
		a := act{
			session: p.GetSession(), action: p.GetAct(), detail: p.GetDetail(), by: p.GetBy(),
			wallUS: p.GetWallUs(), index: p.GetIndex(), times: p.GetTimes(),
		}
		if !validLabel(a.action) || a.times == 0 || slices.ContainsFunc(acts, a.equalExceptTime) {
			return nil, false
		}
		acts = append(acts, a)
	}
	return acts, true
}

func (h *hasher) hashAuditRecords(list []act) uint64 {
	h.start(tagAct, uint64(len(list)))
	for _, a := range list {
		h.addString(a.session)
		h.addString(a.action)
		h.addString(a.detail)
		h.addString(a.by)
		h.addUint64(uint64(a.wallUS))
		h.addUint64(a.index)
		h.addUint64(a.times)
	}
	return h.sum()
}
