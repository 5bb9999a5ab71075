package state

import "github.com/baton-cluster/baton/store/table"

// A save needs its login's header, but not the value that it replaces. So each node remembers the headers that it has stored,
// without their values. keys.go reads such a value from the stored row if a command needs it after all.

var loginSummary = &table.Summary[Session]{Applies: (*Session).IsLogin, Code: (*Session).codeSummary}

// codeSummary is like code, but has only the size of the login's value.
func (s *Session) codeSummary(c *table.Coder) {
	if key, isDecoding := c.Decoding(); isDecoding {
		s.decodeSummary(key, c)
		return
	}
	value, _ := s.packed.Get(LoginValueKey)
	size, others := len(value), s.packed
	if size > 0 {
		others = s.packed.without(LoginValueKey)
	}
	s.codeWithoutKeys(c)
	table.Number(c, &size)
	c.Bytes((*[]byte)(&others))
	s.codeAfterKeys(c)
}

func (s *Session) decodeSummary(key table.Key, c *table.Coder) {
	s.ID, _ = CutSessionKey(key)
	s.codeWithoutKeys(c)
	table.Number(c, &s.omittedValueBytes)
	c.Bytes((*[]byte)(&s.packed))
	s.codeAfterKeys(c)
	if s.omittedValueBytes > 0 {
		s.packed = s.packed.with(LoginValueKey, nil)
	}
}

// RecallLogin announces that the present command is likely to replace a login's value. If this node has a summary of the login,
// the command then reads the login from disk only if it needs the former value, or keeps it. The call changes no result.
func (tx *Tx) RecallLogin(id string) { Sessions.Recall(tx, SessionKey(table.NewKey(), id)) }

// LoginSummaries describes this node's summaries of logins.
func (r *Reader) LoginSummaries() table.SummaryStats { return r.tables.SummaryStats() }
