package contact

import (
	"context"
	"log/slog"
	"runtime"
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
	// Applied returns the index of the last entry in this server's replica. It must not block.
	Applied func() uint64
	// DiskWait returns for how long the oldest pending write to the disk has lasted, or 0.
	DiskWait func() time.Duration
	// Ping sends a ping to the server with the id to.
	Ping func(ctx context.Context, to string, p Ping) (Pong, error)
	// OnCutOff is called in each round in which this server is cut off or FarBehind. It must not block.
	OnCutOff func()
	// OnLateLeader is called when a majority wants to replace the given leader of the given term. It is called on all
	// voters of that majority at about the same time, and may be called repeatedly. It must not block.
	OnLateLeader func(id string, term uint64)
	Clock        env.Clock
	// Awake times the responses. It should leave out the pauses of this process.
	Awake env.Stopwatch
	Log   *slog.Logger
}

// Watch runs a Tracker: it sends the pings, and acts on the results. It is safe for concurrent use.
type Watch struct {
	cfg    Config
	status atomic.Pointer[Status]

	mu      sync.Mutex
	tracker *Tracker
	load    load
	lags    lagTable
	ownLag  Lag
	// inContact ends when this server is cut off. It is replaced when the server is well again.
	inContact    context.Context
	endInContact context.CancelFunc
}

// NewWatch returns a Watch that finds no loss until Run has been called.
func NewWatch(cfg Config) *Watch {
	w := &Watch{cfg: cfg, tracker: NewTracker(cfg.Self, cfg.Round), lags: lagTable{round: cfg.Round}}
	w.status.Store(&Status{})
	w.load.due = cfg.Clock.Now() + cfg.Round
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

// FindsLate reports whether the follower with the given id is late for this server, while a majority is prompt.
func (w *Watch) FindsLate(id string) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.tracker.FindsLate(id)
}

// ServePing responds to another server's ping.
func (w *Watch) ServePing(_ context.Context, p Ping) (Pong, error) {
	if p.Replace != "" {
		w.cfg.OnLateLeader(p.Replace, p.ConsentTerm)
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	pong := w.tracker.ReceivePing(p)
	pong.Busy = w.load.estimate(w.cfg.Clock.Now())
	pong.DiskWait = w.cfg.DiskWait()
	pong.Lag = w.lags.receivePing(p, w.cfg.Applied())
	return pong, nil
}

// Lags reports whether this server leads, and finds the replica of the server with the given id behind.
func (w *Watch) Lags(id string) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.lags.replicas[id].lag != 0
}

// Run plays rounds until ctx ends, and then waits for its goroutines.
func (w *Watch) Run(ctx context.Context) {
	var jobs sync.WaitGroup
	defer jobs.Wait()
	for env.Sleep(ctx, w.cfg.Clock, w.cfg.Round) == nil {
		runtime.Gosched() // a timer jumps the queue for the processors, whose length the load must include
		facts, now := w.cfg.Facts(), w.cfg.Clock.Now()
		w.mu.Lock()
		w.load.beginRound(now, w.cfg.Round, facts.Traffic)
		facts.Busy = w.load.estimate(now)
		status := w.tracker.BeginRound(facts)
		leads := facts.Leader == w.cfg.Self
		w.lags.beginRound(facts, leads)
		if leads {
			w.ownLag = 0
		}
		status.Lag = w.ownLag
		ping, recipients := w.tracker.NextPing()
		w.mu.Unlock()
		w.publish(status)
		for _, id := range recipients {
			jobs.Go(func() { w.sendPing(ctx, id, ping) })
		}
		if status.CutOff || status.Lag == FarBehind {
			w.cfg.OnCutOff()
		}
		if ping.Replace != "" {
			w.cfg.OnLateLeader(ping.Replace, ping.ConsentTerm)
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
		why := now.Loss.String()
		if w.cfg.DiskWait() > PatienceRounds*w.cfg.Round {
			why = "its disk hangs"
		}
		w.cfg.Log.Warn("this node is cut off from a working majority: it gives up its sessions, and refuses clients", "why", why)
	case now.Lag > before.Lag && !now.CutOff:
		w.cfg.Log.Warn("this node's replica is behind: it gets no new sessions", "keeps_its_sessions", now.Lag != FarBehind)
	case before.Loss != 0 && now.Loss == 0:
		w.cfg.Log.Info("this node takes part in the log again")
	}
}

// sendPing does not delay the next round, so a slow link still has a response in each round.
func (w *Watch) sendPing(ctx context.Context, to string, ping Ping) {
	ctx, cancel := context.WithTimeout(ctx, PatienceRounds*w.cfg.Round)
	defer cancel()
	ping.Applied = w.cfg.Applied()
	began := w.cfg.Awake.Now()
	pong, err := w.cfg.Ping(ctx, to, ping)
	if err != nil {
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.tracker.ReceivePong(to, ping, pong, w.cfg.Awake.Now()-began)
	if pong.Leads {
		w.ownLag = pong.Lag
	}
}
