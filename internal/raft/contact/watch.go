package contact

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/baton-cluster/baton/internal/env"
)

// Config holds the dependencies of a Watch. All fields are required.
type Config struct {
	Self  string        // this server's id
	Round time.Duration // the length of a round; more than the interval between Raft's heartbeats
	Facts func() Facts
	// Ping sends a ping to the server with the id to.
	Ping func(ctx context.Context, to string, p Ping) (Pong, error)
	// OnCutOff is called in each round in which this server is cut off. It must not block.
	OnCutOff func()
	// HandOver transfers the leadership to one of the servers with the given ids.
	HandOver func(ctx context.Context, successors []string) error
	Clock    env.Clock
	Log      *slog.Logger
}

// Watch runs a Tracker: it sends the pings, and acts on the results. It is safe for concurrent use.
type Watch struct {
	cfg         Config
	status      atomic.Pointer[Status]
	handingOver atomic.Bool

	mu      sync.Mutex
	tracker *Tracker
	// inContact ends when this server is cut off. It is replaced when the server is well again.
	inContact    context.Context
	endInContact context.CancelFunc
}

// NewWatch returns a Watch that finds no loss until Run has been called.
func NewWatch(cfg Config) *Watch {
	w := &Watch{cfg: cfg, tracker: NewTracker(cfg.Self)}
	w.status.Store(&Status{})
	w.inContact, w.endInContact = context.WithCancel(context.Background())
	return w
}

// Status returns the result of the last round. It takes no lock.
func (w *Watch) Status() Status { return *w.status.Load() }

// UntilCutOff returns a context that ends when this server is cut off, or has ended if it is.
func (w *Watch) UntilCutOff() context.Context {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.inContact
}

// Callers returns the ids of the servers whose pings have arrived lately.
func (w *Watch) Callers() []string {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.tracker.Callers()
}

// ServePing responds to another server's ping.
func (w *Watch) ServePing(_ context.Context, p Ping) (Pong, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.tracker.ReceivePing(p), nil
}

// Run plays rounds until ctx ends, and then waits for its goroutines.
func (w *Watch) Run(ctx context.Context) {
	var jobs sync.WaitGroup
	defer jobs.Wait()
	for env.Sleep(ctx, w.cfg.Clock, w.cfg.Round) == nil {
		facts := w.cfg.Facts()
		w.mu.Lock()
		status := w.tracker.BeginRound(facts)
		ping, recipients := w.tracker.NextPing()
		w.mu.Unlock()
		w.publish(status)
		for _, id := range recipients {
			jobs.Go(func() { w.sendPing(ctx, id, ping) })
		}
		if status.CutOff {
			w.cfg.OnCutOff()
		}
		if len(status.Successors) > 0 && w.handingOver.CompareAndSwap(false, true) {
			jobs.Go(func() { w.handOver(ctx, status.Successors) })
		}
	}
}

func (w *Watch) publish(now Status) {
	before := w.status.Swap(&now)
	w.mu.Lock()
	if now.CutOff {
		w.endInContact()
	} else if before.CutOff {
		w.inContact, w.endInContact = context.WithCancel(context.Background())
	}
	w.mu.Unlock()
	switch {
	case now.CutOff && !before.CutOff:
		w.cfg.Log.Warn(
			"this node is cut off from a working majority: it gives up its sessions, and refuses clients",
			"why", now.Loss.String(),
		)
	case before.Loss != 0 && now.Loss == 0:
		w.cfg.Log.Info("this node takes part in the log again")
	}
}

// sendPing does not delay the next round, so a slow link still has a response in each round.
func (w *Watch) sendPing(ctx context.Context, to string, ping Ping) {
	ctx, cancel := context.WithTimeout(ctx, PatienceRounds*w.cfg.Round)
	defer cancel()
	pong, err := w.cfg.Ping(ctx, to, ping)
	if err != nil {
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.tracker.ReceivePong(to, pong)
}

func (w *Watch) handOver(ctx context.Context, successors []string) {
	defer w.handingOver.Store(false)
	w.cfg.Log.Warn("too few voters can connect to this leader's management port: it transfers leadership")
	if err := w.cfg.HandOver(ctx, successors); err != nil && ctx.Err() == nil {
		w.cfg.Log.Warn("this leader could not transfer leadership", "err", err)
	}
}
