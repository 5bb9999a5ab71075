package admission

import (
	"context"
	"log/slog"
	"math"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
)

// Work is measured in bytes, because all nodes must receive and sync a call's payload. A request costs the size of its
// payload plus one of these amounts.
const (
	WorkCall   = 2 << 10
	WorkQuery  = 256 // or an acknowledgement
	WorkListen = 2 << 10
	WorkAttach = 8 << 10 // or an open
)

const (
	// readDivisor discounts bytes that are sent but not logged.
	readDivisor = 4
	// burstSeconds is the work that an idle caller may do at once, in seconds of its rate.
	burstSeconds = 2
	// workOfQueryMax is the cost of the largest reply.
	workOfQueryMax = wire.QueryReplyBytesMax / readDivisor
)

// WorkOfReading returns the cost of bytes that are sent but not logged: a response, or the state that an owner loads.
func WorkOfReading(bytes int) int { return bytes / readDivisor }

// rateOf returns the work that a caller may cause in a second, or 0 for no limit. Programs that use the Go client
// without an identity, or with the permission internal, work for many users.
func (g *Gate) rateOf(who *Credentials) int64 {
	switch {
	case who.Token != nil:
		return int64(min(who.Token.GetRate(), math.MaxInt32))
	case who.Grant.GetAllowed() == wire.Permission_PERMISSION_INTERNAL, who.Port == QUIC && who.Grant.GetIdentity() == "":
		return 0
	}
	return max(g.cfg.UserRate, 0)
}

// limiter limits the work of one account.
type limiter struct {
	*rate.Limiter
	// queries has an element for each running query. The cost of a reply is known only afterwards, so only as many
	// queries run at once as a burst could pay for.
	queries chan struct{}
	// replyWork is the cost of the recent large replies. A query pays it in advance, so that such replies come one by one
	// and not in bursts.
	replyWork atomic.Int64
}

// limiterFor returns the account's limiter, or nil if perSecond is 0.
func (a *account) limiterFor(perSecond int64) *limiter {
	if perSecond == 0 {
		return nil
	}
	if a.limiter == nil || a.limiter.Limit() != rate.Limit(perSecond) { // a token may have been created again
		burst := max(burstSeconds*int(perSecond), wire.FrameBytesMax+WorkCall)
		a.limiter = &limiter{Limiter: rate.NewLimiter(rate.Limit(perSecond), burst), queries: make(chan struct{}, burst/workOfQueryMax)}
	}
	return a.limiter
}

func timeOf(now time.Duration) time.Time { return time.Unix(0, int64(now)) }

// HasRate reports whether the caller's work is limited.
func (c *Caller) HasRate() bool { return c.limiter != nil }

// Charge charges work that has been done. It delays the caller's next requests.
func (c *Caller) Charge(work int) {
	if c.queries {
		c.limiter.replyWork.Store(max(int64(work), c.limiter.replyWork.Load()/2))
		work -= c.prepaid
	}
	if c.limiter != nil && work > 0 {
		c.reserveWork(work)
	}
}

func (c *Caller) reserveWork(work int) *rate.Reservation {
	return c.limiter.ReserveN(timeOf(c.gate.cfg.Clock.Now()), min(work, c.limiter.Burst()))
}

// Await charges work, and blocks until the caller's rate allows it. It fails with TOO_MANY if ctx ends first.
func (c *Caller) Await(ctx context.Context, work int) error {
	if c.limiter == nil {
		return nil
	}
	reservation, clock := c.reserveWork(work), c.gate.cfg.Clock
	delay := reservation.DelayFrom(timeOf(clock.Now()))
	if delay == 0 {
		return nil
	}
	c.gate.delayed.Add(int64(delay))
	c.account.warning.Do(func() {
		c.gate.cfg.Log.Warn("a caller is over its rate limit: its requests are delayed", describe(c.account.key), "bytes_per_second", int64(c.limiter.Limit()))
	})
	if env.Sleep(ctx, clock, delay) != nil {
		reservation.CancelAt(timeOf(clock.Now()))
		return c.refuseOverRate()
	}
	return nil
}

// AwaitQuery blocks until the caller may run one more query, which lasts until it leaves. It fails like Await.
func (c *Caller) AwaitQuery(ctx context.Context) error {
	if c.limiter == nil {
		return nil
	}
	select {
	case c.limiter.queries <- struct{}{}:
		c.queries, c.prepaid = true, int(c.limiter.replyWork.Load())
		return c.Await(ctx, c.prepaid)
	case <-ctx.Done():
		return c.refuseOverRate()
	}
}

func (c *Caller) refuseOverRate() error {
	c.gate.refusals[c.account.key.Kind].Add(1)
	return wire.Errorf(wire.Code_TOO_MANY, "this caller is over its rate limit: retry later")
}

func describe(key wire.CallerKey) slog.Attr {
	switch key.Kind {
	case wire.CallerToken:
		return slog.String("token", key.Name)
	case wire.CallerAddress:
		return slog.String("address", FormatAddress([]byte(key.Name)))
	}
	return slog.String("identity", key.Name)
}
