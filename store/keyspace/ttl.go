package keyspace

import (
	"cmp"
	"math"

	"github.com/baton-cluster/baton/internal/wire"
)

// About half of all session middleware refreshes a TTL on each page view. A refresh sets the same
// relative TTL that the key was given last. It extends the key's life by some slack, and further
// refreshes within that slack are merged: they change nothing and need no log entry. All other
// TTLs and deadlines are exact.
const (
	slackFromUS = 60_000_000  // shorter TTLs get no slack
	slackMaxUS  = 600_000_000 // the slack is a tenth of the TTL, up to this
)

// timeLeft returns the microseconds from the given log time until the key expires. They include the slack: the extra
// time that a key gets when a client repeats its TTL.
func (i *item) timeLeft(clock uint64) uint64 { return i.expires - min(i.expires, clock) }

// hasSlack reports whether the key has more time left than the TTL that was last requested. That extra time, the slack,
// is added when a client repeats a TTL, so that further repeats need no write.
func (i *item) hasSlack(clock uint64) bool {
	return i.flags&flagAbsolute == 0 && i.timeLeft(clock) > i.ttl
}

// reportedTTL returns the remaining microseconds as the TTL command reports them. The result never exceeds the relative
// TTL that was last requested, although a refreshed key may live longer.
func (i *item) reportedTTL(clock uint64) uint64 {
	if i.hasSlack(clock) {
		return i.ttl
	}
	return i.timeLeft(clock)
}

// isRefresh reports whether op sets the same relative TTL that the key was given last, and that TTL is at least
// slackFromUS. A refresh may extend the key's life by more than the TTL. A key that holds the empty string is therefore
// never refreshed: applications create such a key only for its expiry, which their other keys may have to outlive.
func (i *item) isRefresh(op *wire.KeyOp) bool {
	isRelative := op.GetDeadlineMs() == 0 && i.flags&flagAbsolute == 0
	isEmptyString := i.kind == kindString && i.value == ""
	return isRelative && op.GetTtlUs() == i.ttl && i.ttl >= slackFromUS && !isEmptyString
}

// canMergeRefresh reports whether op can be answered without a write, because it only repeats the key's TTL, and an
// earlier refresh has already given the key more time than that.
func (e *eval) canMergeRefresh(i *item, op *wire.KeyOp) bool {
	return e.mayOmitWrite(i) && i.isRefresh(op) && i.hasSlack(e.clock)
}

// deadlinePassed reports whether op sets a deadline in the past.
func deadlinePassed(op *wire.KeyOp) bool { return op.GetDeadlineMs() != 0 && op.GetTtlUs() == 0 }

// setExpiry sets or clears a key's TTL according to op. If refresh is set, the key lives a tenth longer than requested,
// at most slackMaxUS, so that the next repeats of this TTL need no write.
func (e *eval) setExpiry(i *item, op *wire.KeyOp, refresh bool) {
	ttl := op.GetTtlUs()
	refresh = refresh && i.timeLeft(e.now) != ttl // otherwise the TTL was set at this very time
	i.ttl, i.expires, i.flags = ttl, 0, 0
	if ttl == 0 {
		return
	}
	i.expires = addSaturating(e.now, ttl)
	if refresh {
		i.expires = addSaturating(i.expires, min(ttl/10, slackMaxUS))
	}
	if op.GetDeadlineMs() != 0 {
		i.ttl, i.flags = op.GetDeadlineMs(), flagAbsolute
	}
}

func addSaturating(now, ttl uint64) uint64 { return now + min(ttl, math.MaxUint64-now) }

// runTTL returns the time that is left, in milliseconds; -1 for a key without a TTL.
func (e *eval) runTTL(op *wire.KeyOp) *wire.KeyReply {
	f := e.findKey(op.GetKey())
	switch {
	case !f.ok:
		return noneReply()
	case f.expires == 0:
		return numberReply(-1)
	}
	return numberReply(int64(addSaturating(f.reportedTTL(e.clock), 999) / 1000))
}

// runExpire sets a key's TTL, or removes the TTL if op has none. A deadline in the past deletes the
// key.
func (e *eval) runExpire(op *wire.KeyOp) *wire.KeyReply {
	f := e.findKey(op.GetKey())
	exact := op.GetFlags()&(ExpireLater|ExpireEarlier) != 0
	switch {
	case !f.ok, op.GetTtlUs() == 0 && !deadlinePassed(op) && f.expires == 0, !e.expireAllowed(op, f):
		return numberReply(0)
	case deadlinePassed(op):
		return e.runDel(op)
	case !exact && e.canMergeRefresh(&f.item, op):
		return numberReply(1)
	case !e.write:
		return needsWriteReply()
	}
	i := f.item
	e.setExpiry(&i, op, !exact && i.isRefresh(op))
	e.storeItem(i, f)
	return numberReply(1)
}

// expireAllowed checks the conditions of an EXPIRE. A missing TTL counts as infinite.
func (e *eval) expireAllowed(op *wire.KeyOp, f found) bool {
	order := cmp.Compare(op.GetTtlUs(), f.reportedTTL(e.clock))
	switch {
	case f.expires == 0:
		order = -1
	case op.GetDeadlineMs() != 0 && f.flags&flagAbsolute != 0:
		order = cmp.Compare(op.GetDeadlineMs(), f.ttl)
	case order == 0 && f.hasSlack(e.clock):
		// While a key has slack, its reported TTL does not fall. The key's last TTL
		// was set earlier, so an equal TTL that starts now expires later.
		order = 1
	}
	switch flags := op.GetFlags(); {
	case flags&ExpireString != 0 && f.kind != kindString,
		flags&ExpireNone != 0 && f.expires != 0,
		flags&ExpireSome != 0 && f.expires == 0,
		flags&ExpireLater != 0 && order <= 0,
		flags&ExpireEarlier != 0 && order >= 0:
		return false
	}
	return true
}
