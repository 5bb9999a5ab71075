package admission

import (
	"context"
	"log/slog"
	"math"
	"time"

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
	// workOfAppMillisecond makes the default rate worth an eighth of an app's thread.
	workOfAppMillisecond = 16 << 10
	// workOfQueryMax is the cost of the largest reply.
	workOfQueryMax = wire.QueryReplyBytesMax / readDivisor
)

// WorkOfReading returns the cost of bytes that are sent but not logged: a response, or the state that an owner loads.
func WorkOfReading(bytes int) int { return bytes / readDivisor }

// WorkOfWriting returns the cost of the bytes that a handler has written beyond its call's payload. WorkCall covers
// the first of them.
func WorkOfWriting(bytes int) int { return max(bytes-WorkCall, 0) }

// WorkOfAppTime returns the cost of the time for which handlers have kept an app's thread busy.
func WorkOfAppTime(spent time.Duration) int {
	return int(spent * workOfAppMillisecond / time.Millisecond)
}

// IsExempt reports whether the holder of a grant has no rate at any port.
func IsExempt(g *wire.Grant) bool { return g.GetAllowed() == wire.Permission_PERMISSION_INTERNAL }

// rateOf returns the work that a caller may cause in a second, or 0 for no limit. Programs that use the Go client
// without an identity, or with the permission internal, work for many users.
func (g *CallerGate) rateOf(who *Credentials) int64 {
	switch {
	case who.Token != nil:
		return int64(min(who.Token.GetRate(), math.MaxInt32))
	case IsExempt(who.Grant), who.Port == QUIC && who.Grant.GetIdentity() == "":
		return 0
	}
	return g.cfg.Tuning.UserRate(g.cfg.UserRate)
}

// limiterFor returns the account's limiter, or nil if perSecond is 0.
func (a *account) limiterFor(now time.Duration, perSecond int64) *limiter {
	if perSecond == 0 {
		return nil
	}
	if a.limiter == nil || a.limiter.work.perSecond != perSecond { // the setting has changed, or a token was created again
		a.limiter = newLimiter(now, perSecond)
	}
	return a.limiter
}

// HasRate reports whether the caller's work is limited.
func (c *Caller) HasRate() bool { return c.limiter != nil }

// Charge charges work that has been done. It delays the caller's next requests.
func (c *Caller) Charge(work int) {
	if c.limiter != nil && work > 0 {
		c.limiter.work.charge(c.gate.cfg.Clock.Now(), work)
	}
}

// Charge is Caller.Charge for the callers with a key, if they have a rate at this node.
func (g *CallerGate) Charge(key wire.CallerKey, work int) { g.chargeUpTo(key, work, math.MaxInt64) }

// ChargeCapped is Charge for time in apps and for alarms. It delays a request by at most appDebtMax.
func (g *CallerGate) ChargeCapped(key wire.CallerKey, work int) { g.chargeUpTo(key, work, appDebtMax) }

func (g *CallerGate) chargeUpTo(key wire.CallerKey, work int, debtMax time.Duration) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if a := g.accounts[key]; a != nil && a.limiter != nil {
		a.limiter.work.chargeUpTo(g.cfg.Clock.Now(), work, debtMax)
	}
}

// PaceAlarm counts the work of an alarm that has run, and returns how far the user's alarms are ahead of her rate.
func (g *CallerGate) PaceAlarm(user wire.CallerKey, work int) time.Duration {
	now, perSecond := g.cfg.Clock.Now(), g.cfg.Tuning.UserRate(g.cfg.UserRate)
	if perSecond <= 0 {
		return 0
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.accountOf(user, now).limiterFor(now, perSecond).alarms.charge(now, work)
}

// Await charges work, and blocks until the caller's rate allows it. It fails with TOO_MANY if ctx ends first.
func (c *Caller) Await(ctx context.Context, work int) error {
	if c.limiter == nil {
		return nil
	}
	err := c.wait(ctx, c.limiter.work.charge(c.gate.cfg.Clock.Now(), work))
	if err != nil {
		c.limiter.work.refund(work)
	}
	return err
}

// AwaitReply blocks until the caller's earlier large replies allow one more. It fails like Await, but does not replace Charge.
func (c *Caller) AwaitReply(ctx context.Context, work int) error {
	if c.limiter == nil {
		return nil
	}
	return c.wait(ctx, c.limiter.replies.charge(c.gate.cfg.Clock.Now(), work))
}

// wait delays a caller that is over its rate.
func (c *Caller) wait(ctx context.Context, delay time.Duration) error {
	if delay == 0 {
		return nil
	}
	c.gate.delayed.Add(int64(delay))
	c.account.warning.Do(func() {
		c.gate.cfg.Log.Warn(
			"a caller is over its rate limit: its requests are delayed",
			describe(c.account.key),
			"bytes_per_second",
			c.limiter.work.perSecond,
		)
	})
	if env.Sleep(ctx, c.gate.cfg.Clock, delay) != nil {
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
		c.queries = true
		return nil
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
