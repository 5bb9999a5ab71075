package wire

const (
	// MoveBatchMax bounds the sessions of one migration, so that its pivot applies in milliseconds (S6).
	MoveBatchMax = 256
	// MoveBatchLevel is the feature level from which a migration may be a batch.
	MoveBatchLevel = 2
)

// IsBatch reports whether a migration moves several sessions together.
func (m *Migration) IsBatch() bool { return m.GetSessions() > 0 }

// SessionCount returns how many sessions a migration moves.
func (m *Migration) SessionCount() int { return max(int(m.GetSessions()), 1) }
