package login

import (
	"context"
	"crypto/sha256"
	"sync"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
)

// Anyone who can log in reaches the hooks, for any id. So their runs are bounded for each user (P9).
const (
	// AnswerLife is how long a node uses an answer again, at most.
	AnswerLife = 5 * time.Second
	// answersMax bounds the answers that a node keeps, and the users whose runs it counts.
	answersMax = 1 << 16
	// runsMax bounds a user's runs at a node within AnswerLife. Each runBytes of the session's state count as another run.
	runsMax  = 500
	runBytes = 64 << 10
	// pendingMax and pendingOfUserMax bound the requests that run, or wait for their turn.
	pendingMax       = 2048
	pendingOfUserMax = 64
)

var errBusy = wire.Errorf(wire.Code_RETRY, "too many logins are being authorized, of this user or of all: retry")

// key names the requests that get the same answer (L6).
type key struct {
	session, user string
	claims        [sha256.Size]byte
}

func keyOf(req *wire.LoginReq) key {
	return key{req.GetSession(), req.GetUser(), sha256.Sum256(req.GetClaims())}
}

// turns lets one request with the same key run at a time. The zero value is ready to use.
type turns struct {
	mu      sync.Mutex
	running map[key]chan struct{} // closed when the turn ends
	pending int
	ofUser  map[string]int
}

// await returns when it is the caller's turn, which lasts until it calls end. It fails with RETRY.
func (t *turns) await(ctx context.Context, k key) (end func(), err error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.pending >= pendingMax || t.ofUser[k.user] >= pendingOfUserMax {
		return nil, errBusy
	}
	t.count(k.user, 1)
	for t.running[k] != nil {
		earlier := t.running[k]
		t.mu.Unlock()
		select {
		case <-earlier:
		case <-ctx.Done():
		}
		t.mu.Lock()
		if ctx.Err() != nil {
			t.count(k.user, -1)
			return nil, errBusy
		}
	}
	t.running[k] = make(chan struct{})
	return func() {
		t.mu.Lock()
		defer t.mu.Unlock()
		close(t.running[k])
		delete(t.running, k)
		t.count(k.user, -1)
	}, nil
}

// count changes the number of a user's pending requests. t.mu is held.
func (t *turns) count(user string, n int) {
	if t.ofUser == nil {
		t.ofUser, t.running = map[string]int{}, map[key]chan struct{}{}
	}
	t.pending += n
	if t.ofUser[user] += n; t.ofUser[user] == 0 {
		delete(t.ofUser, user)
	}
}

// answers holds the answers and counts the runs of one period of AnswerLife. It is emptied when that has passed, or when
// it is full. The zero value is ready to use.
type answers struct {
	mu    sync.Mutex
	since time.Duration
	of    map[key]Answer
	runs  map[string]uint64
}

// advance begins a new period if necessary. c.mu is held.
func (c *answers) advance(now time.Duration) {
	if c.of == nil || now-c.since >= AnswerLife || max(len(c.of), len(c.runs)) >= answersMax {
		c.since, c.of, c.runs = now, map[key]Answer{}, map[string]uint64{}
	}
}

// get returns the zero Answer if there is none.
func (c *answers) get(now time.Duration, k key) Answer {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.advance(now)
	return c.of[k]
}

// put keeps the answer of a run, unless that began in an earlier period.
func (c *answers) put(began time.Duration, k key, a Answer) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if began >= c.since {
		c.of[k] = a
	}
}

// charge counts a user's run on a state of some bytes, or fails with RETRY.
func (c *answers) charge(now time.Duration, user string, bytes uint64) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.advance(now)
	if c.runs[user] >= runsMax {
		return errBusy
	}
	c.runs[user] += 1 + bytes/runBytes
	return nil
}
