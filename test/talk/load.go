package talk

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/lab/checker"
)

// Plan describes a Load.
type Plan struct {
	Sessions []string // their ids
	// GapMax is the longest time between two messages of a side, and PauseMax the longest pause of a reader.
	GapMax, PauseMax time.Duration
	// HeavyOf makes one of so many streams carry megabytes. With 0, none does.
	HeavyOf int
	// Abandon lets clients detach without closing their streams. After a fault such a stream may take a minute to close.
	Abandon bool
}

// Load is the clients' end of some sessions with streams. It is safe for concurrent use.
type Load struct {
	Plan
	secrets map[string][]byte

	mu      sync.Mutex
	named   int
	streams map[string][]checker.StreamHistory // by session
}

// Open opens the sessions, and leaves them without clients.
func Open(ctx context.Context, c *baton.Client, p Plan) (*Load, error) {
	l := &Load{Plan: p, secrets: map[string][]byte{}, streams: map[string][]checker.StreamHistory{}}
	for _, id := range p.Sessions {
		s, err := c.Open(ctx, baton.OpenOptions{ID: id, Shared: true, TTL: 48 * time.Hour})
		if err != nil {
			return nil, err
		}
		l.secrets[id] = s.Secret()
		if err := s.Detach(ctx); err != nil {
			return nil, err
		}
	}
	return l, nil
}

// Visit attaches c to one of the sessions, runs up to three streams at once, and detaches. It has no timeout. If ctx
// ends, the streams are abandoned. The findings are those that the client can make alone.
func (l *Load) Visit(ctx context.Context, c *baton.Client, rng *rand.Rand) (f checker.Findings) {
	id := l.Sessions[rng.IntN(len(l.Sessions))]
	began := time.Now()
	s, err := c.Resume(ctx, id, l.secrets[id])
	if err != nil {
		return f // Settle notices a session that is gone
	}
	probing, stop := context.WithCancel(ctx)
	absence := make(chan time.Duration)
	go func() { absence <- measureAbsence(probing, s, began) }()
	exchanges := make([]*exchange, 1+rng.IntN(3))
	var running sync.WaitGroup
	for i := range exchanges {
		exchanges[i] = l.drawExchange(l.newName(id), rng)
		running.Go(func() { exchanges[i].run(ctx, s) })
	}
	running.Wait()
	stop()
	away := <-absence
	_ = s.Detach(ctx) // the handle ends in any case

	l.mu.Lock()
	defer l.mu.Unlock()
	for _, e := range exchanges {
		e.seen.Away = away
		h := checker.StreamHistory{Name: e.script.Name, Client: e.seen}
		f.CheckStream(h)
		l.streams[id] = append(l.streams[id], h)
	}
	return f
}

func (l *Load) newName(session string) string {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.named++
	return session + "/" + strconv.Itoa(l.named)
}

// MarkRestored says that a session was restored during its visits so far, and has a new secret. No visit may be running.
func (l *Load) MarkRestored(id string, secret []byte) {
	l.secrets[id] = secret
	for i := range l.streams[id] {
		l.streams[id][i].Restored = true
	}
}

// Counts say what the streams have carried.
type Counts struct {
	Taken    uint64         `json:"taken"`
	Received uint64         `json:"received"`
	Closed   map[string]int `json:"closed"` // streams, by the reason
	// Missed counts the messages that were committed for clients which have read to the end, and have not got them.
	Missed uint64 `json:"missed"`
}

// Result is what Settle has found.
type Result struct {
	Counts
	Findings map[string]checker.Findings // of the sessions that have any
}

// Settle waits until nothing is left of any stream, and checks all streams. All visits must have ended, and the cluster
// must be healthy. If ctx ends first, the error says what is left.
func (l *Load) Settle(ctx context.Context, c *baton.Client, a *admin.Client) (Result, error) {
	r := Result{Counts{Closed: map[string]int{}}, map[string]checker.Findings{}}
	var errs []error
	for _, id := range l.Sessions {
		// The session has no client meanwhile, so it must close its streams by itself.
		left := awaitNoStream(ctx, a, id)
		if left != nil {
			errs = append(errs, fmt.Errorf("%s: %w", id, left))
			continue
		}
		accounts, err := l.readAccounts(ctx, c, id)
		if err != nil {
			errs = append(errs, fmt.Errorf("%s: %w", id, err))
			continue
		}
		if f := l.check(id, accounts, &r.Counts); !f.IsClean() {
			r.Findings[id] = f
		}
	}
	return r, errors.Join(errs...)
}

// awaitNoStream waits until a session has no record, list or task of a stream, other than of parked streams.
func awaitNoStream(ctx context.Context, a *admin.Client, id string) error {
	var last error
	for pause := 100 * time.Millisecond; ; pause = min(2*pause, 2*time.Second) {
		info, err := a.Session(ctx, id)
		if err == nil {
			err = findRemains(info.Contents)
		}
		switch {
		case err == nil:
			return nil
		case last == nil || ctx.Err() == nil:
			last = err
		}
		if err := sleep(ctx, pause); err != nil {
			return last
		}
	}
}

func findRemains(c *admin.SessionContents) error {
	lists := slices.DeleteFunc(c.Collections, func(l admin.CollectionInfo) bool { return !wire.IsStreamList(l.Name) })
	c.Streams = slices.DeleteFunc(c.Streams, func(s admin.StreamInfo) bool { return s.Parked })
	if len(c.Streams)+len(lists)+len(c.Tasks)+len(c.Failures) == 0 {
		return nil
	}
	return fmt.Errorf("it still has streams %+v, lists %+v, tasks %+v and failures %+v", c.Streams, lists, c.Tasks, c.Failures)
}

// readAccounts returns the accounts of a session's streams by name. Those of several closes of one stream are added up.
func (l *Load) readAccounts(ctx context.Context, c *baton.Client, id string) (map[string]account, error) {
	s, err := c.Resume(ctx, id, l.secrets[id])
	if err != nil {
		return nil, err
	}
	accounts := map[string]account{}
	for after, more := int64(0), true; more; {
		p, err := audit.Query(ctx, s, after)
		if err != nil {
			return nil, err
		}
		for _, item := range p.Closed.Items {
			a, found := accounts[item.Value.Name]
			if found {
				a.Opens += item.Value.Opens
				a.Closes += item.Value.Closes
			} else {
				a = item.Value
			}
			accounts[a.Name], after = a, item.Number
		}
		if more = p.Closed.More; !more {
			for _, name := range p.Open {
				a := accounts[name]
				a.Opens++
				accounts[name] = a
			}
		}
	}
	return accounts, s.Detach(ctx)
}

func (l *Load) check(id string, accounts map[string]account, counts *Counts) (f checker.Findings) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, h := range l.streams[id] {
		a := accounts[h.Name]
		h.Account = &a.StreamAccount
		f.CheckStream(h)
		if a.Fault != "" {
			f.AddViolations(&f.Contradictions, 1, "stream %s: %s", h.Name, a.Fault)
		}
		counts.Taken += a.Taken.Max()
		counts.Received += h.Client.Received.Max()
		if h.Client.End != "" {
			counts.Missed += a.Sent - min(a.Sent, h.Client.Received.Max())
		}
		if a.Closes > 0 {
			counts.Closed[a.Reason]++
		}
	}
	return f
}
