package state

import (
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/table"
)

// A login's access lasts until a handler expels its user. The header records the last expulsions, so that each node can
// tell whether an answer of the session's type is older, whichever node has asked for it. The record is bounded, and the
// Open has paid for it (S9).

// Expel records that the answers which users have got so far no longer count.
func (tx *Tx) Expel(s *Session, users []string) {
	if len(users) > 0 {
		s.Expulsions = s.Expulsions.After(users)
		tx.Emit(Event{Kind: EventAccess, Session: s.ID})
	}
}

func codeExpulsions(c *table.Coder, e **wire.Expulsions) {
	count := (*e).GetCount()
	c.Uint(&count)
	if count == 0 {
		return
	}
	if _, decoding := c.Decoding(); decoding {
		*e = &wire.Expulsions{Count: count}
	}
	table.List(c, &(*e).Users, func(hash *uint64, c *table.Coder) { c.Uint(hash) })
}

func hasValidExpulsions(s *Session) bool {
	return uint64(len(s.Expulsions.GetUsers())) == min(s.Expulsions.GetCount(), wire.ExpelledMax)
}
