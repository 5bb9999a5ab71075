package batontest

import (
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store"
)

// memLog stands in for Raft: it applies each proposal at once, to one state machine that all nodes read.
type memLog struct {
	clock   *nodeClock
	observe func([]store.Event)
	jobs    *sync.WaitGroup

	mu      sync.RWMutex
	st      *store.Store
	applied chan struct{} // closed by the next entry
	// delivered is closed when the results and events of the last entry have been passed on.
	delivered chan struct{}
}

func newMemLog(clock *nodeClock, observe func([]store.Event), jobs *sync.WaitGroup) *memLog {
	l := &memLog{clock: clock, observe: observe, jobs: jobs, st: store.New(), applied: make(chan struct{}), delivered: make(chan struct{})}
	close(l.delivered)
	return l
}

func (l *memLog) View(fn func(*store.Store)) {
	l.mu.RLock()
	defer l.mu.RUnlock()
	fn(l.st)
}

func (l *memLog) timeUS() uint64 { return uint64(l.clock.Now().Microseconds()) }

// Propose commits commands as one entry. Events and results are passed on in the order of the log, on
// another goroutine, because the proposer may hold locks.
func (l *memLog) Propose(cmds []*wire.Command, done func([]*wire.Result, error)) {
	if cmds[0].GetTick() == nil {
		l.clock.noteActivity()
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	entry := proto.CloneOf(&wire.Entry{TimeUs: l.timeUS(), WallUs: l.clock.Wall().UnixMicro(), Commands: cmds})
	results, events := l.st.Apply(l.st.Index()+1, entry)
	close(l.applied)
	before, delivered := l.delivered, make(chan struct{})
	l.applied, l.delivered = make(chan struct{}), delivered
	l.jobs.Go(func() {
		defer close(delivered)
		<-before
		done(results, nil)
		if len(events) > 0 {
			l.observe(events)
		}
	})
}

// commit commits one command, and returns an error if it is refused.
func (l *memLog) commit(cmd *wire.Command) (*wire.Result, error) {
	result := make(chan *wire.Result, 1)
	l.Propose([]*wire.Command{cmd}, func(res []*wire.Result, _ error) { result <- res[0] })
	res := <-result
	if res.GetCode() != wire.Code_OK {
		return nil, wire.Errorf(res.GetCode(), "the log refused %v", cmd)
	}
	return res, nil
}

// nextEntry returns a channel that the next entry closes.
func (l *memLog) nextEntry() <-chan struct{} {
	l.mu.RLock()
	defer l.mu.RUnlock()
	return l.applied
}

func (l *memLog) location(session string) (loc *wire.Location) {
	l.View(func(st *store.Store) { loc = st.Location(session) })
	return loc
}

// untilDeadline returns the time until the next alarm or expiry, if there is one.
func (l *memLog) untilDeadline() (left time.Duration, ok bool) {
	var at uint64
	l.View(func(st *store.Store) { at, ok = st.NextDeadline() })
	return time.Duration(int64(at-l.timeUS())) * time.Microsecond, ok
}
