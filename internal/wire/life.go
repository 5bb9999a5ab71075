package wire

import (
	"strconv"
	"strings"
)

// Life names one of the sessions that have had an id. Whatever remembers a session beyond one request keeps a Life
// beside the id, because the id may be opened again (P3). The zero Life names no session.
type Life struct {
	// FirstEpoch is the epoch in which the session was opened. No other session of the cluster has it.
	FirstEpoch uint64
	// Recovery names the log in which the session was opened, or last went back to an older state. After a
	// recovery a session uses the numbers of its lost pushes again. A move to another cell keeps Recovery.
	Recovery uint32
}

// IsSameSession reports whether both name one session, which may have been recovered in between. Equal Lives
// also share all pushes and requests.
func (l Life) IsSameSession(other Life) bool { return l.FirstEpoch == other.FirstEpoch }

// Life returns the session's life.
func (r *SessionRow) Life() Life { return Life{r.GetFirstEpoch(), r.GetRecovery()} }

// Life returns the session's life, or the zero Life if it was not found.
func (l *Location) Life() Life { return Life{l.GetFirstEpoch(), l.GetRecovery()} }

// Life returns the life to which the grant is bound. It has no Recovery, because access outlasts a recovery.
func (g *Grant) Life() Life { return Life{FirstEpoch: g.GetFirstEpoch()} }

// Life returns the life that the request is meant for.
func (r *CallReq) Life() Life { return Life{r.GetFirstEpoch(), r.GetRecovery()} }

// Life returns the life that the poll follows.
func (p *SessionPoll) Life() Life { return Life{p.GetFirstEpoch(), p.GetRecovery()} }

// PushCursor is a position in the pushes of a session. The zero PushCursor is the beginning of any session.
type PushCursor struct {
	Life Life
	Seq  uint64 // of the last push before the position, or 0
}

// LastPush returns the position after the last push that a query's state includes.
func (r *CallResp) LastPush() PushCursor {
	return PushCursor{Life{r.GetFirstEpoch(), r.GetRecovery()}, r.GetLastSeq()}
}

// String returns the text that ParsePushCursor reads: the seq in decimal, then the life. It needs no escaping in a URL.
// The zero PushCursor is "0".
func (c PushCursor) String() string {
	if c == (PushCursor{}) {
		return "0"
	}
	b := strconv.AppendUint(make([]byte, 0, 48), c.Seq, 10)
	b = strconv.AppendUint(append(b, '-'), c.Life.FirstEpoch, 16)
	return string(strconv.AppendUint(append(b, '-'), uint64(c.Life.Recovery), 16))
}

// ParsePushCursor reads the result of PushCursor.String.
func ParsePushCursor(text string) (c PushCursor, ok bool) {
	seq, life, _ := strings.Cut(text, "-")
	firstEpoch, recovery, _ := strings.Cut(life, "-")
	c.Seq, _ = strconv.ParseUint(seq, 10, 63)
	c.Life.FirstEpoch, _ = strconv.ParseUint(firstEpoch, 16, 64)
	n, _ := strconv.ParseUint(recovery, 16, 32)
	c.Life.Recovery = uint32(n)
	return c, c.String() == text && (c.Life.FirstEpoch != 0 || text == "0")
}

// IsAsleep reports whether the session exists, and sleeps.
func (l *Location) IsAsleep() bool { return l.GetFound() && l.GetOwner().GetWorker() == "" }

// OpenedByNode is the value of OpenSession.By if a node opens the session for its application or for a back end.
const OpenedByNode = "node"
