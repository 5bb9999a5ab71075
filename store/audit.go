package store

import (
	"slices"

	"github.com/baton-cluster/baton/internal/wire"
)

// act is a wire.OperatorAct. They are kept for the cluster and not with each session,
// so that they outlive a session that an operator closed and their number is bounded.
type act struct {
	session, what, detail, by string

	wallUS int64
	index  uint64
	times  uint64
}

// same reports whether two acts differ only in when they happened.
func (a act) same(b act) bool {
	return a.session == b.session && a.what == b.what && a.detail == b.detail && a.by == b.by
}

// applyNoteAct remembers an act. One that is repeated is counted, so that a program that
// reads the same key again and again does not push out what others did.
func (s *Store) applyNoteAct(c *wire.NoteAct, res *wire.Result) {
	if !label(c.GetAct()) {
		res.Code = wire.Code_BAD_REQUEST
		return
	}
	if s.row(c.GetSession()) == nil {
		res.Code = s.goneCode(c.GetSession())
		return
	}
	a := act{
		session: c.GetSession(), what: c.GetAct(), detail: clip(c.GetDetail()), by: clip(c.GetBy()),
		wallUS: s.wallUS, index: s.index, times: 1,
	}
	acts := slices.Clone(s.acts)
	if i := slices.IndexFunc(acts, a.same); i >= 0 {
		a.times += acts[i].times
		acts = slices.Delete(acts, i, i+1)
	} else if len(acts) >= wire.OperatorActsMax {
		acts = slices.Delete(acts, 0, 1)
	}
	s.setActs(append(acts, a))
}

func (s *Store) setActs(acts []act) {
	s.acts, s.actsSum = acts, 0
	if len(acts) > 0 {
		s.actsSum = s.h.acts(acts)
	}
}

// Acts returns what operators did to a session without its secret, oldest first; all
// acts for the empty id.
func (s *Store) Acts(session string) []*wire.OperatorAct {
	var list []*wire.OperatorAct
	for _, a := range s.acts {
		if session == "" || a.session == session {
			list = append(list, &wire.OperatorAct{
				Session: a.session, Act: a.what, Detail: a.detail, By: a.by, WallUs: a.wallUS, Index: a.index, Times: a.times,
			})
		}
	}
	return list
}

// actsOf rebuilds the acts from a snapshot. It is not ok if no Apply could have made them.
func actsOf(list []*wire.OperatorAct) (acts []act, ok bool) {
	if len(list) > wire.OperatorActsMax {
		return nil, false
	}
	for _, p := range list {
		a := act{
			session: p.GetSession(), what: p.GetAct(), detail: p.GetDetail(), by: p.GetBy(),
			wallUS: p.GetWallUs(), index: p.GetIndex(), times: p.GetTimes(),
		}
		if !label(a.what) || a.times == 0 || slices.ContainsFunc(acts, a.same) {
			return nil, false
		}
		acts = append(acts, a)
	}
	return acts, true
}

func (h *hasher) acts(list []act) uint64 {
	h.start(tagAct, uint64(len(list)))
	for _, a := range list {
		h.str(a.session)
		h.str(a.what)
		h.str(a.detail)
		h.str(a.by)
		h.u64(uint64(a.wallUS))
		h.u64(a.index)
		h.u64(a.times)
	}
	return h.sum()
}
