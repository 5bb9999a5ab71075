// Package workload calls sessions while they are moved and their nodes are
// stopped and killed, and checks each reply against the expected value. The package is not a stable API.
package workload

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/lab/checker"
	"github.com/baton-cluster/baton/lab/localcluster"
)

const (
	// clientsPerNode is the number of clients per node, which the sessions share.
	clientsPerNode = 2
	// incrLoops is the number of goroutines that increment each session's
	// counter, so that several writes of one session are outstanding when a node
	// fails.
	incrLoops = 2
	// thinkTime is the mean pause between two calls of a goroutine. It leaves
	// enough CPU for the cluster on a two-core machine.
	thinkTime = 60 * time.Millisecond
	// Every sharedEvery-th session is open to several clients.
	sharedEvery = 3
	// fillerMax bounds the padding of a put's value, in bytes.
	fillerMax = 200
	// requestTimeout is longer than a demo, because each call must eventually
	// succeed.
	requestTimeout = 2 * time.Minute
	// OpenersMax bounds how many sessions are opened at once.
	OpenersMax = 16
)

// Load runs clients on every node that call sessions continuously, and records
// their observations in the ledger.
type Load struct {
	Ledger  *checker.Ledger
	Clients []*baton.Client
	All     []*loadSession

	Pace atomic.Int32
	// Closing stop ends the loops after their current call; cancel also cancels
	// the calls.
	stop   chan struct{}
	cancel context.CancelFunc
	loops  sync.WaitGroup
}

// Values of Load.Pace.
const (
	PaceSteady int32 = iota
	// PaceBurst calls without pauses, mostly pushes, so that as many calls as
	// possible are outstanding when a node dies.
	PaceBurst
	// PaceIdle makes no calls, so that nothing is outstanding when a node's
	// process is paused. When the node resumes, no failed proposal reveals to it
	// that time has passed.
	PaceIdle
)

// loadSession is one session and the client that holds it.
type loadSession struct {
	ID     string
	s      *baton.Session
	shared bool
	pushes atomic.Int64
}

// NewLoad returns a load that has no sessions yet: see Open.
func NewLoad(l *checker.Ledger) *Load { return &Load{Ledger: l, stop: make(chan struct{})} }

// Open dials clients through every node and opens n sessions over them.
func (l *Load) Open(ctx context.Context, f *localcluster.Cluster, n int) error {
	for i := range localcluster.Size * clientsPerNode {
		c, err := baton.Dial(ctx, baton.ClientConfig{Addrs: f.UserAddrs(i % localcluster.Size), PKI: f.PKI, RequestTimeout: requestTimeout})
		if err != nil {
			return fmt.Errorf("a client of node %s: %w", f.Nodes[i%localcluster.Size].Name, err)
		}
		l.Clients = append(l.Clients, c)
	}
	l.All = make([]*loadSession, n)
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(OpenersMax)
	for i := range n {
		g.Go(func() error {
			ls := &loadSession{ID: fmt.Sprintf("demo-%03d", i), shared: i%sharedEvery == sharedEvery-1}
			s, err := l.Clients[i%len(l.Clients)].Open(ctx, baton.OpenOptions{ID: ls.ID, TTL: time.Hour, Shared: ls.shared})
			if err != nil {
				return fmt.Errorf("opening %s: %w", ls.ID, err)
			}
			ls.s = s
			l.recordEvents(ls)
			l.Ledger.AddKey(checker.SessionKey{Session: ls.ID, Secret: hex.EncodeToString(s.Secret()), Shared: ls.shared})
			l.All[i] = ls
			return nil
		})
	}
	return g.Wait()
}

// recordEvents records the session's pushes and moves in the ledger.
func (l *Load) recordEvents(ls *loadSession) {
	ls.s.OnPush(func(m baton.Push) {
		v, _ := checker.ParseVersion(m.Payload)
		l.Ledger.AddDelivery(checker.Delivery{Session: ls.ID, Seq: m.Seq, Epoch: m.Epoch, Value: v})
	})
	ls.s.OnMove(func(m baton.Move) {
		l.Ledger.AddMove(checker.NewObservedMove(ls.ID, m))
	})
}

// Run starts the loops. Calls have no deadline of their own: each must
// eventually succeed, however long a node is down.
func (l *Load) Run(seed uint64) {
	ctx, cancel := context.WithCancel(context.Background())
	l.cancel = cancel
	for i, ls := range l.All {
		for loop := range incrLoops + 1 {
			rng := rand.New(rand.NewPCG(seed, uint64(i*(incrLoops+1)+loop)))
			l.loops.Go(func() {
				if loop < incrLoops {
					l.runIncrLoop(ctx, ls, rng)
				} else {
					l.runMixedLoop(ctx, ls, rng)
				}
			})
		}
	}
}

// pause waits between two calls, and reports whether to continue.
func (l *Load) pause(rng *rand.Rand) bool {
	for {
		d := time.Duration(rng.Int64N(int64(2 * thinkTime)))
		if l.Pace.Load() == PaceBurst {
			d = 0
		}
		select {
		case <-l.stop:
			return false
		case <-time.After(d):
			if l.Pace.Load() != PaceIdle {
				return true
			}
		}
	}
}

// IsPermanent reports whether err is permanent, so that further calls on the session
// would only repeat it.
func IsPermanent(err error) bool {
	var typed *baton.Error
	return errors.Is(err, context.Canceled) || errors.As(err, &typed) && !typed.Code.Retryable()
}

func (l *Load) runIncrLoop(ctx context.Context, ls *loadSession, rng *rand.Rand) {
	for l.pause(rng) {
		var err error
		if l.Pace.Load() == PaceBurst && rng.IntN(4) > 0 {
			// A duplicated push is visible at once. A counter may hide a duplicate,
			// because the command commits the sum.
			err = l.push(ctx, ls)
		} else {
			err = l.Ledger.RunAndRecord(ls.ID, checker.KindIncr, func() (int64, baton.Reply, error) {
				return ls.s.Incr(ctx, checker.KeyCounter, 1)
			})
		}
		if IsPermanent(err) {
			return
		}
	}
}

// push requests a push with a unique value.
func (l *Load) push(ctx context.Context, ls *loadSession) error {
	n := ls.pushes.Add(1)
	return l.Ledger.RunAndRecord(ls.ID, checker.KindPush, func() (int64, baton.Reply, error) {
		r, err := ls.s.Push(ctx, checker.EncodeVersion(n, 0))
		return n, r, err
	})
}

// runMixedLoop writes the register, reads register and counter, and requests
// pushes.
func (l *Load) runMixedLoop(ctx context.Context, ls *loadSession, rng *rand.Rand) {
	version := int64(0)
	for l.pause(rng) {
		var err error
		choice := rng.IntN(8)
		if l.Pace.Load() == PaceBurst && choice < 6 {
			choice = 7
		}
		switch choice {
		case 0, 1, 2:
			version++
			value := checker.EncodeVersion(version, rng.IntN(fillerMax))
			err = l.Ledger.RunAndRecord(ls.ID, checker.KindPut, func() (int64, baton.Reply, error) {
				r, err := ls.s.Put(ctx, checker.KeyRegister, value)
				return version, r, err
			})
		case 3, 4:
			err = l.Ledger.RunAndRecord(ls.ID, checker.KindGet, func() (int64, baton.Reply, error) {
				return checker.ReadVersion(ctx, ls.s, checker.KeyRegister)
			})
		case 5, 6:
			err = l.Ledger.RunAndRecord(ls.ID, checker.KindCount, func() (int64, baton.Reply, error) {
				return checker.ReadVersion(ctx, ls.s, checker.KeyCounter)
			})
		default:
			err = l.push(ctx, ls)
		}
		if IsPermanent(err) {
			return
		}
	}
}

// Stop ends the load and waits until every call has returned. It reports
// false if that took longer than limit; the remaining calls are cancelled and
// recorded as unacknowledged.
func (l *Load) Stop(limit time.Duration) bool {
	close(l.stop)
	defer l.cancel()
	timeout := time.AfterFunc(limit, l.cancel)
	l.loops.Wait()
	return timeout.Stop()
}

// Detach detaches from all sessions, so that other clients can read them
// undisturbed.
func (l *Load) Detach(ctx context.Context) {
	var g errgroup.Group
	g.SetLimit(OpenersMax)
	for _, ls := range l.All {
		// If Detach fails, the next reader displaces this client.
		g.Go(func() error { _ = ls.s.Detach(ctx); return nil })
	}
	_ = g.Wait()
}

// Close ends the loops, if they still run, and the clients.
func (l *Load) Close() {
	if l.cancel != nil {
		l.cancel()
		select {
		case <-l.stop:
		default:
			close(l.stop)
		}
		l.loops.Wait()
	}
	for _, c := range l.Clients {
		_ = c.Close()
	}
}

// CallTimeout is the timeout of a call. Each call must succeed despite a
// failover; a call that times out is reported.
const CallTimeout = time.Minute
