package state

import (
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/table"
)

// A client that the application has admitted by its login keeps its access until a handler expels its user. The Session
// row records the most recent expulsions. So any node can tell whether an authorization was granted before the user was
// expelled, whichever node had asked for it. The record has a bounded size, for which the Open has paid in advance
// (S9).

// Expel expels users from a session: the authorizations that their logins have received so far become invalid, and the
// application must be asked again. It also removes their tags from the session's listing.
func (tx *Tx) Expel(s *Session, users []string) {
	if len(users) > 0 {
		s.Expulsions = s.Expulsions.After(users)
		tx.removeUserTags(s, users)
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
