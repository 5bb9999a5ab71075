package worker

import (
	"maps"
	"slices"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/internal/worker/handler"
)

// An app loses a session's unsaved memory when the log refuses a handler's Write. A user at the quota could cause that
// with each call. So after one such refusal, the owner refuses that kind of the user's work before its handler runs.

// overQuotaPause is how long that lasts.
const overQuotaPause = time.Minute

var errOverQuota = wire.Errorf(
	wire.Code_QUOTA_EXCEEDED,
	"the user has just exceeded a quota in this session: free space, and call again in a minute",
)

// userWork names one kind of one user's work, such as calls or messages. The kinds have different limits.
type userWork struct {
	user   wire.CallerKey
	origin handler.Origin
}

// overQuota holds the times until which work is refused, on the worker's clock. Batches share it, so it is never modified.
type overQuota map[userWork]time.Duration

// with returns a copy that also refuses the given work, and lacks the pauses that have ended.
func (o overQuota) with(work userWork, now time.Duration) overQuota {
	next := overQuota{}
	maps.Copy(next, o)
	maps.DeleteFunc(next, func(_ userWork, until time.Duration) bool { return until <= now })
	next[work] = now + overQuotaPause
	return next
}

// checkOverQuota fails if a handler must not run on the unsaved memory of an app. Work that waits for space gets a
// handler.NotRunError.
func (b *batch) checkOverQuota(r *request, now time.Duration) error {
	r.usesMemory = true
	switch until, ok := b.overQuota[userWork{b.userOf(r), r.origin}]; {
	case !ok || until <= now:
		return nil
	case slices.Contains(r.policy.noSpaceCodes, wire.Code_QUOTA_EXCEEDED):
		return handler.NotRunError{Err: errOverQuota}
	}
	return errOverQuota
}

// noteOverQuota starts a pause if the log's refusal of a request has cost an app its memory. s.mu is held.
func (b *batch) noteOverQuota(r *request, code wire.Code) {
	if user := b.userOf(r); code == wire.Code_QUOTA_EXCEEDED && r.usesMemory && !user.IsZero() {
		b.s.overQuota = b.s.overQuota.with(userWork{user, r.origin}, b.s.w.cfg.Clock.Now())
	}
}
