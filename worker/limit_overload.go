package worker

import (
	"log/slog"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
	"github.com/baton-cluster/baton/worker/handler"
	"github.com/baton-cluster/baton/worker/internal/overload"
)

// Bottleneck is something that calls wait for.
type Bottleneck uint8

// The bottlenecks.
const (
	BottleneckLog        Bottleneck = iota
	BottleneckProcessors            // of the node, for handlers in Go
	BottleneckApp                   // the thread of an app
	Bottlenecks                     // their number
)

func (b Bottleneck) String() string { return [...]string{"log", "processors", "app"}[b] }

const (
	// logFloor is the floor of the queue of proposed commands; see overload.NewQueue. It is high, because a log with a slow disk
	// or distant voters commits as many commands as a fast one, only in larger entries.
	logFloor = 256
	// shedNoticeTime is how long after its last refusal a bottleneck is reported as overloaded.
	shedNoticeTime = 10 * time.Second
	// ttlSlackDivisor gives the part of its TTL by which a refused call may shorten the life of a session.
	ttlSlackDivisor = 20
)

// shedder refuses the calls of clients and of the HTTP API that would wait too long; see package overload. Nothing else
// passes it, so it never delays leases, moves, Cancels, attachments, alarms, tasks or the calls of nodes.
type shedder struct {
	log        *overload.Queue
	processors *overload.Processors
	app        *handler.Guard
	now        func() time.Duration
	logger     *slog.Logger

	refused [Bottlenecks]refusals
}

// refusals counts the calls that were refused because of one bottleneck.
type refusals struct {
	count   atomic.Uint64
	lastAt  atomic.Int64 // on the worker's clock
	warning rate.Sometimes
}

func newShedder(app *handler.Guard, now func() time.Duration, logger *slog.Logger) *shedder {
	s := &shedder{log: overload.NewQueue(now, logFloor), processors: overload.NewProcessors(now), app: app, now: now, logger: logger}
	for i := range s.refused {
		s.refused[i].warning.Interval = time.Minute
	}
	return s
}

// demand describes what a request would wait for.
type demand struct {
	session, method string
	caller          wire.CallerKey
	// ofStream is set for a message of a stream, whose name is in method.
	ofStream bool
	// inApp and inProcess say where its handler runs. Both are false for a built-in method.
	inApp, inProcess bool
	writes           bool
}

// demandOf describes a request that may write.
func (w *Worker) demandOf(session string, r *request, caller wire.CallerKey) demand {
	return demand{
		session:   session,
		method:    r.method,
		caller:    caller,
		ofStream:  r.origin == handler.FromStream,
		inApp:     w.runsInApp(r),
		inProcess: w.mayCrashNode(r),
		writes:    true,
	}
}

// demandOfQuery describes a query, which can only wait for an app.
func (w *Worker) demandOfQuery(session string, r *request, caller wire.CallerKey) demand {
	return demand{session: session, method: r.method, caller: caller, inApp: w.runsInApp(r)}
}

// check returns 0 if a request may go on. Otherwise it returns how long the request should wait, and for what.
func (s *shedder) check(d demand) (time.Duration, Bottleneck) {
	if d.inApp {
		if wait := s.app.AdmitRun(d.session, d.method, d.ofStream, d.caller); wait > 0 {
			return wait, BottleneckApp
		}
	}
	if d.inProcess {
		if wait := s.processors.Admit(d.caller); wait > 0 {
			return wait, BottleneckProcessors
		}
	}
	if d.writes {
		return s.log.Admit(d.caller), BottleneckLog
	}
	return 0, 0
}

// refuse returns nil if a call or query may go on, and otherwise the error for its caller.
func (s *shedder) refuse(d demand) *wire.Error {
	wait, cause := s.check(d)
	if wait == 0 {
		return nil
	}
	r := &s.refused[cause]
	r.lastAt.Store(int64(s.now()))
	r.count.Add(1)
	r.warning.Do(func() {
		s.logger.Warn("calls are refused, because they would wait too long", "bottleneck", cause.String(), "session", d.session)
	})
	return &wire.Error{Code: wire.Code_OVERLOADED, Message: shedMessages[cause], RetryAfter: wait}
}

// shedMessages say nothing about earlier attempts of the same call, which may have taken effect.
var shedMessages = [Bottlenecks]string{
	BottleneckLog:        "the cluster's log is overloaded, so this attempt has not run: retry after a pause",
	BottleneckProcessors: "the node's processors are overloaded, so this attempt has not run: retry after a pause",
	BottleneckApp:        "the app is overloaded, so this attempt has not run: retry after a pause",
}

// Shed returns how many calls and queries the worker has refused because of a bottleneck.
func (w *Worker) Shed(b Bottleneck) uint64 { return w.shedder.refused[b].count.Load() }

// Overloaded returns the names of the bottlenecks for which the worker has refused calls in the last ten seconds.
func (w *Worker) Overloaded() (names []string) {
	for b := range Bottlenecks {
		r := &w.shedder.refused[b]
		if r.count.Load() > 0 && w.cfg.Clock.Now()-time.Duration(r.lastAt.Load()) < shedNoticeTime {
			names = append(names, b.String())
		}
	}
	return names
}

// shedRequest answers a client's request with OVERLOADED if it would wait too long, and reports whether it has. The
// request's seq stays unused. s.mu is held.
func (s *session) shedRequest(q *queue, r *request, d demand) bool {
	err := s.w.shedder.refuse(d)
	if err != nil {
		s.sendResponse(q, r, &wire.Response{Code: err.Code, Message: err.Message, RetryAfterUs: microseconds(err.RetryAfter)})
	}
	return err != nil
}

// shedCalls decides which calls of a node's list are refused. If it returns an error, that is the refusal of the first
// call, and the list must not be queued. Any other refusal is committed as its call's reply, which restarts the
// session's TTL. A call that the node has sent before was admitted then.
func (w *Worker) shedCalls(sum state.Summary, calls []*request) error {
	for i, r := range calls {
		if r.external == nil || r.resent {
			continue
		}
		err := w.shedder.refuse(w.demandOf(sum.ID, r, r.external.caller.Key()))
		if err != nil && i == 0 && !w.needsRenewal(sum) {
			return err
		}
		r.external.shed = err
	}
	return nil
}

// needsRenewal reports whether a noticeable part of a session's TTL has passed.
func (w *Worker) needsRenewal(sum state.Summary) bool {
	return sum.ExpiresUS != 0 && sum.ExpiresUS < w.cfg.LogTime()+sum.TTLUS-sum.TTLUS/ttlSlackDivisor
}
