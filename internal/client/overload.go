package client

import (
	"time"

	"github.com/baton-cluster/baton/internal/wire"
)

// retryAfterMax bounds the pause that an owner can ask for.
const retryAfterMax = 10 * time.Second

// handleShed handles the refusal of an attempt by an owner that is overloaded. For a while, the session's new writes fail
// before they get a seq, and so cost the cluster nothing.
func (m *sessionMachine) handleShed(now time.Duration, p *call, err *wire.Error) {
	if p.readOnly {
		m.abandon(now, p, err)
		return
	}
	m.calls.pausedUntil = now + err.RetryAfter/2 + m.cfg.jitter(err.RetryAfter/2)
	switch {
	case p.attempt > 1 || p.cancel: // another copy may take effect, so the caller must get the write's outcome
		m.handleRefusal(now, p, err)
	case p.seq == m.calls.lastWrite: // its only copy is gone, and no write names it, so it needs no Cancel
		m.calls.unlink(p)
		m.out.release(p, Reply{}, err)
	default:
		m.abandon(now, p, err)
	}
}

func pausedErr(left time.Duration) error {
	return &wire.Error{
		Code:       wire.Code_OVERLOADED,
		Message:    "the session's owner is overloaded, so this call was not sent: retry after a pause",
		RetryAfter: left,
	}
}
