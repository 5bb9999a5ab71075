package wire

// MoveBatchMax bounds the sessions of one migration, so that its pivot applies in milliseconds (S6).
const MoveBatchMax = 256

// IsBatch reports whether a migration moves several sessions together.
func (m *Migration) IsBatch() bool { return m.GetSessions() > 0 }

// SessionCount returns how many sessions a migration moves.
func (m *Migration) SessionCount() int { return max(int(m.GetSessions()), 1) }
