package server

import (
	"context"
	"log/slog"
	"maps"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/internal/worker"
	"github.com/baton-cluster/baton/rpcnet"
	"github.com/baton-cluster/baton/store"
)

// UserRateDefault is the default of Config.UserRate, in bytes a second.
const UserRateDefault = 2 << 20

// A user's work is measured in bytes, because all nodes must receive and sync a
// call's payload. A frame costs the size of its payload plus one of these fixed
// amounts.
const (
	workCall   = 2 << 10
	workFrame  = 256 // a query or an acknowledgement
	workListen = 2 << 10
	workAttach = 8 << 10 // an attach or an open
	// readDivisor discounts bytes that are sent but not logged: responses, and the state that
	// an owner loads for a client that attaches.
	readDivisor = 4
	// userBurst is the work that an idle user may do at once, in seconds of its rate.
	userBurst = 2
)

// userRates limits the work that each user causes at this node. A user who is
// over the rate gets no error: the node delays reading the user's next frames,
// and flow control slows the client down.
type userRates struct {
	perSecond int64 // not positive: no limit
	clock     env.Clock
	view      func(func(*store.Reader))
	log       *slog.Logger
	delayed   atomic.Int64 // nanoseconds

	mu      sync.Mutex
	users   map[string]*userRate
	sweepAt int // idle users are removed when the map reaches this size
}

type userRate struct {
	name    string
	limiter *rate.Limiter
	streams int // guarded by userRates.mu
	warning rate.Sometimes
}

// limits reports whether the rate applies to a grant. Anonymous clients cannot be told apart, and
// back ends work for many users, so neither is limited.
func (r *userRates) limits(g *wire.Grant) bool {
	return r.perSecond > 0 && g.GetIdentity() != "" && g.GetAllowed() != wire.Permission_PERMISSION_INTERNAL
}

// serve passes a client's stream to next when its user's rate allows.
func (r *userRates) serve(st *rpcnet.Stream, first *wire.ClientFrame, g *wire.Grant, next func(worker.Link)) {
	if !r.limits(g) {
		next(st)
		return
	}
	u := r.acquire(g.GetIdentity())
	defer r.release(u)
	follows := len(first.GetAttach().GetToken()) > 0 // do not delay a move, which waits for the client
	if follows || r.wait(st.Context(), u, r.attachWork(first.GetAttach())) == nil {
		next(&limitedLink{st, r, u})
	}
}

// attachWork returns the cost of an attach, or of an open if f is nil.
func (r *userRates) attachWork(f *wire.AttachReq) int {
	var s store.Summary
	r.view(func(st *store.Reader) { s, _ = st.Session(f.GetSession()) })
	switch {
	case !f.GetListen():
		return workAttach + int(s.Bytes)/readDivisor
	case s.Attached == 0:
		return workListen + int(s.Bytes)/readDivisor
	}
	return workListen
}

func (r *userRates) delayedSeconds() uint64 { return uint64(r.delayed.Load() / int64(time.Second)) }

func (r *userRates) now() time.Time { return time.Unix(0, int64(r.clock.Now())) }

func (r *userRates) acquire(name string) *userRate {
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.users) >= r.sweepAt {
		now := r.now()
		maps.DeleteFunc(r.users, func(_ string, u *userRate) bool {
			return u.streams == 0 && u.limiter.TokensAt(now) >= float64(u.limiter.Burst())
		})
		r.sweepAt = 2 * len(r.users)
	}
	u := r.users[name]
	if u == nil {
		burst := max(userBurst*int(r.perSecond), wire.FrameBytesMax+workCall)
		u = &userRate{name: name, limiter: rate.NewLimiter(rate.Limit(r.perSecond), burst), warning: rate.Sometimes{Interval: time.Minute}}
		r.users[name] = u
	}
	u.streams++
	return u
}

func (r *userRates) release(u *userRate) {
	r.mu.Lock()
	defer r.mu.Unlock()
	u.streams--
}

func (r *userRates) charge(u *userRate, work int) *rate.Reservation {
	return u.limiter.ReserveN(r.now(), min(work, u.limiter.Burst()))
}

// wait charges work to a user, and blocks until the user's rate allows it or
// ctx ends.
func (r *userRates) wait(ctx context.Context, u *userRate, work int) error {
	reservation := r.charge(u, work)
	delay := reservation.DelayFrom(r.now())
	if delay == 0 {
		return nil
	}
	r.delayed.Add(int64(delay))
	u.warning.Do(func() {
		r.log.Warn("a user is over the rate limit: its requests are delayed", "identity", u.name, "bytes_per_second", r.perSecond)
	})
	err := env.Sleep(ctx, r.clock, delay)
	if err != nil {
		reservation.CancelAt(r.now())
	}
	return err
}

// limitedLink is a client's stream whose frames count towards its user's rate.
type limitedLink struct {
	*rpcnet.Stream
	rates *userRates
	user  *userRate
}

func (l *limitedLink) Recv() (*wire.ClientFrame, error) {
	f, err := l.Stream.Recv()
	if err != nil {
		return nil, err
	}
	work := workFrame
	if req := f.GetRequest(); f.GetCancel() != nil || req != nil && !req.GetReadOnly() {
		work = workCall
	}
	return f, l.rates.wait(l.Context(), l.user, work+len(f.GetRequest().GetPayload()))
}

// Send sends f, and charges a response's payload to the user. Pushes are free,
// because other users cause them.
func (l *limitedLink) Send(f *wire.ServerFrame) error {
	if n := len(f.GetResponse().GetPayload()) / readDivisor; n > 0 {
		l.rates.charge(l.user, n)
	}
	return l.Stream.Send(f)
}
