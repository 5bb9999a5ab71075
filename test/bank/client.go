package bank

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/baton-cluster/baton"
)

// Plan describes the accounts of a bank.
type Plan struct {
	Prefix   string // of the sessions' ids
	Accounts int
	Period   time.Duration // of each account's recurring alarm
}

// ID returns the session id of the account i, modulo the number of accounts.
func (p Plan) ID(i int) string { return p.Prefix + strconv.Itoa(i%p.Accounts) }

func (p Plan) index(id string) int {
	i, _ := strconv.Atoi(strings.TrimPrefix(id, p.Prefix))
	return i
}

// watchedMax is how many accounts have a client that checks the output of tasks. The others run without
// clients.
const watchedMax = 8

// Bank is the client's end of a set of accounts.
type Bank struct {
	Plan
	secrets [][]byte

	mu     sync.Mutex
	faults []error
}

// Open opens and starts the accounts. c must stay open while the bank is used.
func Open(ctx context.Context, c *baton.Client, p Plan) (*Bank, error) {
	b := &Bank{Plan: p, secrets: make([][]byte, p.Accounts)}
	return b, b.forEach(func(i int) error {
		s, err := c.Open(ctx, baton.OpenOptions{ID: p.ID(i), Shared: true, TTL: 48 * time.Hour})
		if err != nil {
			return err
		}
		b.secrets[i] = s.Secret()
		if i < watchedMax {
			s.OnGap(func(baton.Gap) {}) // the watcher sees Push.Missed
			s.OnPush((&watcher{bank: b, id: s.ID()}).check)
		}
		if _, err := start.Call(ctx, s, p); err != nil || i < watchedMax {
			return err
		}
		return s.Detach(ctx)
	})
}

// forEach runs f for all accounts, some at a time.
func (b *Bank) forEach(f func(i int) error) error {
	const workers = 16
	errs := make([]error, workers)
	var wg sync.WaitGroup
	for w := range workers {
		wg.Go(func() {
			for i := w; i < b.Accounts && errs[w] == nil; i += workers {
				if err := f(i); err != nil {
					errs[w] = fmt.Errorf("%s: %w", b.ID(i), err)
				}
			}
		})
	}
	wg.Wait()
	return errors.Join(errs...)
}

// watcher checks the pushes of one account, as a page would show them.
type watcher struct {
	bank *Bank
	id   string
	job  int // 0: unknown, at first and after a gap
	next int // the number of steps on the page
}

func (w *watcher) check(p baton.Push) {
	if p.Missed > 0 {
		w.job = 0
	}
	if job, ok, _ := jobs.Decode(p); ok {
		w.job, w.next = job, 0
		return
	}
	switch o, ok, err := output.Decode(p); {
	case w.job == 0:
	case !ok || err != nil:
		w.fault("unknown push %q: %v", p.Payload, err)
	case o.Discard && int(o.Index) <= w.next:
		w.next = int(o.Index)
	case o.Discard || o.Value != (step{w.job, w.next}) || int(o.Index) != w.next:
		w.fault("after %d steps of task %d came %+v", w.next, w.job, o)
	default:
		w.next++
	}
}

func (w *watcher) fault(format string, args ...any) {
	w.job = 0
	w.bank.mu.Lock()
	defer w.bank.mu.Unlock()
	w.bank.faults = append(w.bank.faults, fmt.Errorf("%s: %s", w.id, fmt.Sprintf(format, args...)))
}

// Ticks returns how often the recurring alarm of each account has run.
func (b *Bank) Ticks(ctx context.Context, c *baton.Client) ([]int, error) {
	ticks := make([]int, b.Accounts)
	return ticks, b.withSessions(ctx, c, func(i int, s *baton.Session) error {
		a, err := audit.Query(ctx, s, struct{}{})
		ticks[i] = a.Ticks
		return err
	})
}

func (b *Bank) withSessions(ctx context.Context, c *baton.Client, f func(int, *baton.Session) error) error {
	return b.forEach(func(i int) error {
		s, err := b.Resume(ctx, c, i)
		if err != nil {
			return err
		}
		return errors.Join(f(i, s), s.Detach(ctx))
	})
}

// Resume attaches c to account i. The session ignores its pushes.
func (b *Bank) Resume(ctx context.Context, c *baton.Client, i int) (*baton.Session, error) {
	s, err := c.Resume(ctx, b.ID(i), b.secrets[i])
	if err != nil {
		return nil, err
	}
	s.OnPush(nil)
	s.OnGap(func(baton.Gap) {})
	return s, nil
}

// Stop cancels the recurring alarms. Messages, tasks and other alarms continue.
func (b *Bank) Stop(ctx context.Context, c *baton.Client) error {
	return b.withSessions(ctx, c, func(_ int, s *baton.Session) error {
		_, err := stop.Call(ctx, s, struct{}{})
		return err
	})
}

// Settle stops the accounts, and waits until all coins are back or ctx ends. The cluster must be
// healthy. The error lists all faults.
func (b *Bank) Settle(ctx context.Context, c *baton.Client) (Counts, error) {
	err := b.Stop(ctx, c)
	var last, sum total
	stalled := false // the last two audits agree
	// The accounts are not read at one instant, so two audits must agree.
	for pause := 2 * time.Second; err == nil && (sum != last || !sum.isBalanced(b.Accounts)); pause += pause / 2 {
		last = sum
		if sum.isBalanced(b.Accounts) {
			pause = 100 * time.Millisecond
		}
		select {
		case <-time.After(pause):
			sum, err = b.audit(ctx, c)
			stalled = sum == last
		case <-ctx.Done():
			err = ctx.Err()
			if stalled {
				err = errors.New("the accounts no longer change")
			}
		}
	}
	if err != nil {
		err = fmt.Errorf("%d coins were issued; last found %+v: %w", b.Accounts*coinsEach, last, err)
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	return sum.Counts, errors.Join(append(b.faults, err)...)
}

// total is the sum of all accounts.
type total struct {
	Counts
	Coins, Held int
}

func (t total) isBalanced(accounts int) bool {
	return t.Coins == accounts*coinsEach && t.Held == 0 && t.Sent == t.Received+t.Returned
}

func (b *Bank) audit(ctx context.Context, c *baton.Client) (t total, err error) {
	var mu sync.Mutex
	err = b.withSessions(ctx, c, func(_ int, s *baton.Session) error {
		a, err := audit.Query(ctx, s, struct{}{})
		if err == nil && len(a.Faults) > 0 {
			err = errors.New(strings.Join(a.Faults, "; "))
		}
		mu.Lock()
		defer mu.Unlock()
		n := a.Counts
		t = total{
			Counts{
				t.Sent + n.Sent,
				t.Received + n.Received,
				t.Returned + n.Returned,
				t.Results + n.Results,
				t.Cancelled + n.Cancelled,
				t.Retried + n.Retried,
			},
			t.Coins + a.Coins,
			t.Held + a.Held,
		}
		return err
	})
	return t, err
}
