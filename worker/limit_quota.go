package worker

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/worker/handler"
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
	case r.waitsForQuota():
		return handler.NotRunError{Err: errOverQuota}
	}
	return errOverQuota
}

// waitsForQuota reports whether a request runs again after a quota has refused it. A message returns instead.
func (r *request) waitsForQuota() bool {
	isWork := r.policy == &workPolicy && r.origin != handler.FromMessage
	return isWork || slices.Contains(r.policy.noSpaceCodes, wire.Code_QUOTA_EXCEEDED)
}

// noteOverQuota records that the log has refused a request, and starts a pause if that has cost an app its memory. s.mu is held.
func (b *batch) noteOverQuota(r *request, code wire.Code) {
	if code != wire.Code_QUOTA_EXCEEDED {
		return
	}
	user := b.userOf(r)
	if r.report != nil || r.method == wire.RoomCallMethod || r.waitsForQuota() {
		b.noteQuotaWait(user)
	}
	if r.usesMemory && !user.IsZero() {
		b.s.overQuota = b.s.overQuota.with(userWork{user, r.origin}, b.s.w.cfg.Clock.Now())
	}
}

// quotaWait is the latest refusal after which work waits for a quota.
type quotaWait struct {
	text string
	at   time.Duration // on the worker's clock
}

func (b *batch) noteQuotaWait(user wire.CallerKey) {
	payer := "its opener"
	if user.Kind == wire.CallerUser {
		payer = strconv.Quote(user.Name)
	}
	text := fmt.Sprintf(
		"work in session %q waits for the quota of %s or of the session, or for an eighth of the disk budget to be free",
		b.s.id,
		payer,
	)
	b.s.w.quotaWait.Store(&quotaWait{text, b.s.w.cfg.Clock.Now()})
}

// QuotaWait describes an alarm, a task or a hook that a quota has refused within the last minute. It returns
// "" if there is none.
func (w *Worker) QuotaWait() string {
	if wait := w.quotaWait.Load(); wait != nil && w.cfg.Clock.Now()-wait.at <= workRetryMax+workRetry {
		return wait.text
	}
	return ""
}
