package sim

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strconv"
	"sync"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/handlers"
	"github.com/baton-cluster/baton/test/bank"
	"github.com/baton-cluster/baton/test/rig"
	"github.com/baton-cluster/baton/test/talk"
)

const (
	// callTime is a caller's patience; past it an outcome is unknown.
	callTime = 10 * time.Second
	// counterKey is what bump counts in, and ballastKey holds what it is given.
	counterKey, ballastKey = "n", "ballast"
	// ballastOf: one of so many bumps has some, and of ballastBytes at most, so that
	// entries of the log are many sectors long or few.
	ballastOf, ballastBytes = 8, 6 * sectorBytes
	// alarmOf: one of so many bumps sets an alarm. alarmPrefix begins the key that stays
	// until the alarm has run.
	alarmOf     = 8
	alarmPrefix = "alarm/"
)

func setAlarm(tx *handlers.Tx, name string, after time.Duration) error {
	now := time.Now()
	if err := tx.Put(alarmPrefix+name, nil); err != nil {
		return err
	}
	return tx.SetAlarm(name, now.Add(after), fmt.Append(nil, now.UnixNano(), " ", int64(after)))
}

// ring is the handler of alarms: each takes effect once, and none runs earlier than clocks
// of other rates explain.
func (w *world) ring(tx *handlers.Tx, name string, payload []byte) error {
	var set, after int64
	if _, err := fmt.Sscan(string(payload), &set, &after); err != nil {
		return err
	}
	if passed := time.Now().UnixNano() - set; time.Duration(passed) < w.earliest(time.Duration(after)) {
		w.violation("%s: alarm %s runs after %v instead of %v", tx.Session(), name, time.Duration(passed), time.Duration(after))
	}
	if !tx.Delete(alarmPrefix + name) {
		w.violation("%s: alarm %s runs again", tx.Session(), name)
	}
	return nil
}

// earliest returns the least time after which a timer with the given delay may be due.
func (w *world) earliest(delay time.Duration) time.Duration {
	if w.trueRates {
		return delay - 10*time.Microsecond // log time is rounded to microseconds
	}
	const clockKept = 5 * time.Second // for so long a node goes by its own clock
	return time.Duration(float64(delay)*(1-2*driftMax) - 2*driftMax*float64(clockKept))
}

// application counts, and pushes each new count to all clients of the session.
func (w *world) application() *handlers.Mux {
	m := handlers.KV()
	m.Handle("bump", func(tx *handlers.Tx, ballast []byte) ([]byte, error) {
		if len(ballast) > 0 {
			if err := tx.Put(ballastKey, ballast); err != nil {
				return nil, err
			}
		}
		n, err := tx.Incr(counterKey, 1)
		if err != nil {
			return nil, err
		}
		sum := strconv.AppendInt(nil, n, 10)
		if n%alarmOf == 0 {
			if err := setAlarm(tx, string(sum), time.Duration(n%20)*time.Second); err != nil {
				return nil, err
			}
		}
		return sum, errors.Join(recordBump(tx, sum, ballast), tx.Push(sum))
	})
	m.Handle("tomorrow", func(tx *handlers.Tx, _ []byte) ([]byte, error) { // for jumps of log time, so ring accepts it at any time
		return nil, errors.Join(tx.Put(alarmPrefix+"tomorrow", nil), tx.SetAlarm("tomorrow", time.Now().Add(24*time.Hour), []byte("0 0")))
	})
	m.Handle("count up", func(tx *handlers.Tx, _ []byte) ([]byte, error) { // without a push, for which reads would wait
		n, err := tx.Incr(counterKey, 1)
		return strconv.AppendInt(nil, n, 10), err
	})
	m.HandleRead("count with items", w.readCount)
	m.Handle("tally", handleTally)
	m.Handle("push privately", handlePrivatePush)
	m.Handle("relist", handleRelist)
	handleBans(m)
	w.handleCreation(m)
	bank.Register(m, w.ring)
	talk.Register(m)
	registerWorkflows(m, w.workflows)
	m.HandleRead("count", func(v *handlers.View, _ []byte) ([]byte, error) {
		count, _ := v.Get(counterKey)
		return count, nil
	})
	m.HandleRead("alarms", func(v *handlers.View, _ []byte) ([]byte, error) {
		var left []byte
		for key := range v.Scan(alarmPrefix, "") {
			left = append(append(left, key...), ' ')
		}
		return left, nil
	})
	return m
}

// ledger is what all clients of one session together have received. They all
// live in one bubble, so "before" is a fact.
type ledger struct {
	w  *world
	id string

	mu      sync.Mutex
	issued  int64 // bumps sent
	unknown int64 // of those, outcomes unknown since the last acknowledged one
	acked   int64 // highest acknowledged sum
	seen    int64 // highest sum that anybody has read
	calls   int
	reads   int
	errs    map[string]int
}

func (l *ledger) issue() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.issued++
	l.calls++
}

// ack takes a bump's answer: one more than the last, or a little more where
// outcomes were unknown. More than that was applied twice; less was lost.
func (l *ledger) ack(sum int64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if sum <= l.acked || sum > l.acked+l.unknown+1 {
		l.w.violation("%s: a bump came to %d, after %d and %d of unknown outcome", l.id, sum, l.acked, l.unknown)
	}
	l.acked, l.unknown = max(l.acked, sum), 0
}

func (l *ledger) fail(err error, write bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if write {
		l.unknown++
	}
	code := baton.CodeOf(err)
	if errors.Is(err, context.Canceled) { // the test has stopped the client, which reports that as DEADLINE_EXCEEDED
		code = baton.CodeCancelled
	}
	l.errs[code.String()]++
}

// floor is what a read that begins now must at least see.
func (l *ledger) floor() int64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.reads++
	return max(l.acked, l.seen)
}

func (l *ledger) read(floor, v int64, who string, r string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if v < floor || v > l.issued {
		l.w.violation("%s: %s read %d when %d was known and %d were sent (%s)", l.id, who, v, floor, l.issued, r)
	}
	l.seen = max(l.seen, v)
}

// client is a program that uses sessions, on a host of its own.
type client struct {
	w    *world
	name string
	c    *baton.Client
	rng  *rand.Rand
	stop context.CancelFunc
	ctx  context.Context
	jobs sync.WaitGroup
}

func (w *world) newClient(i int) *client { return w.newClientWith(i, nil) }

func (w *world) newClientWith(i int, credentials func(context.Context, string) ([]byte, error)) *client {
	c := &client{w: w, name: fmt.Sprintf("c%d", i), rng: rand.New(rand.NewPCG(w.seed, 100+uint64(i)))}
	c.ctx, c.stop = context.WithCancel(context.Background())
	var addrs []string
	for _, m := range w.machines {
		addrs = append(addrs, m.user())
	}
	ctx, cancel := context.WithTimeout(c.ctx, time.Minute)
	defer cancel()
	var err error
	c.c, err = baton.Dial(ctx, baton.ClientConfig{
		Addrs: addrs, PKI: w.pki(), Network: w.host(c.ip(i)), Credentials: credentials,
		Clock: clock{start: w.start, rate: 1 + driftMax*(2*c.rng.Float64()-1)},
	})
	rig.Must(w.t, err)
	w.clients = append(w.clients, c)
	return c
}

func (*client) ip(i int) string { return fmt.Sprintf("127.0.1.%d", 100+i) }

func (c *client) close() {
	c.stop()
	c.jobs.Wait()
	_ = c.c.Close()
}

func (c *client) run(f func(rng *rand.Rand)) {
	rng := rand.New(rand.NewPCG(c.rng.Uint64(), 3))
	c.jobs.Go(func() {
		f(rng)
	})
}

// pause sleeps for up to d, in the calm for longer, and reports whether the client
// goes on.
func (c *client) pause(rng *rand.Rand, d time.Duration) bool {
	return c.w.pause(c.ctx.Done(), rng, d) && c.ctx.Err() == nil
}

// rest sleeps for up to d, whatever the weather, and reports whether the client
// goes on.
func (c *client) rest(rng *rand.Rand, d time.Duration) bool {
	select {
	case <-time.After(time.Duration(rng.Int64N(int64(d)))):
		return c.ctx.Err() == nil
	case <-c.ctx.Done():
		return false
	}
}

// write bumps without end.
func (c *client) write(s *baton.Session, l *ledger) {
	c.watch(s, l)
	c.run(func(rng *rand.Rand) {
		for c.pause(rng, 2*time.Second) {
			l.issue()
			ctx, cancel := context.WithTimeout(c.ctx, callTime)
			r, err := s.Call(ctx, "bump", ballast(rng))
			cancel()
			if err != nil {
				l.fail(err, true)
				c.ended(s, l)
				continue
			}
			sum, err := strconv.ParseInt(string(r.Payload), 10, 64)
			if err != nil {
				c.w.violation("%s: a bump answered %q", l.id, r.Payload)
			}
			l.ack(sum)
		}
	})
}

// ballast is mostly none.
func ballast(rng *rand.Rand) []byte {
	if rng.IntN(ballastOf) != 0 {
		return nil
	}
	b := make([]byte, rng.IntN(ballastBytes))
	for i := range b {
		b[i] = byte(rng.Uint32())
	}
	return b
}

// read looks without end.
func (c *client) read(s *baton.Session, l *ledger) {
	c.watch(s, l)
	c.run(func(rng *rand.Rand) {
		for c.pause(rng, 2*time.Second) {
			floor := l.floor()
			ctx, cancel := context.WithTimeout(c.ctx, callTime)
			v, err := getCount(ctx, s, rng)
			cancel()
			if err != nil {
				l.fail(err, false)
				c.ended(s, l)
				continue
			}
			n, _ := strconv.ParseInt(string(v.Value), 10, 64)
			l.read(floor, n, c.name, fmt.Sprintf("by %s in epoch %d", v.Owner, v.Epoch))
		}
	})
}

// ended notes that a session has ended for the client without being closed.
func (c *client) ended(s *baton.Session, l *ledger) {
	if err := s.Err(); err != nil && c.ctx.Err() == nil {
		c.w.violation("%s: the session ended for %s: %v", l.id, c.name, err)
		c.stop()
	}
}

// watch checks that pushes arrive in order, once, and that gaps are reported.
func (c *client) watch(s *baton.Session, l *ledger) {
	var mu sync.Mutex
	var last int64
	told := false
	s.OnGap(func(baton.Gap) {
		mu.Lock()
		defer mu.Unlock()
		told = true
	})
	s.OnPush(func(p baton.Push) {
		mu.Lock()
		defer mu.Unlock()
		n, _ := strconv.ParseInt(string(p.Payload), 10, 64)
		if n <= last || n != last+1 && last != 0 && !told {
			c.w.violation("%s: %s was pushed %d after %d, gap reported: %v", l.id, c.name, n, last, told)
		}
		last, told = n, false
	})
}
