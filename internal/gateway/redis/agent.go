package redis

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/wire"
)

// Agent is a Backend on another machine: it sends operations to the Redis ports of the
// cluster's nodes. Where a node dies or does not answer, it sends them to another one.
// Writes are numbered, so that they take effect once. A Server on an Agent, beside an
// application, hides the death of any node from it.
type Agent struct {
	nodes []Remote
	log   *slog.Logger
	ctx   context.Context
	stop  context.CancelFunc
	wg    sync.WaitGroup
	next  sync.Mutex // guards turn
	turn  int
	lanes [lanes]*lane
	asks  atomic.Int32 // which node has answered last how many clients have subscribed
	// cutOff: no node answers, which has been logged.
	cutOff atomic.Bool
	// paced: the node that answered last holds the agent's user to a share.
	paced atomic.Bool
}

const (
	// lanes is how many connections an agent keeps.
	lanes = 4
	// answerTime is how long a node may take to let the agent in, or leave a request without an
	// answer, before the request is sent to another one: the least patient clients wait for three
	// seconds. It grows while no node answers, as during an election.
	answerTime    = time.Second
	answerTimeMax = 8 * time.Second
	// callTime is how long a request waits for any node. No client waits as long, and what
	// they asked for must not pile up while no node answers.
	callTime = 70 * time.Second
	// dialLead is how long a node has to let the agent in before the next one is dialled, too.
	dialLead = 100 * time.Millisecond
	// redialPause follows a round in which no node could be reached.
	redialPause = 50 * time.Millisecond
)

// lane is one connection at a time, and what is to be answered on it, in order.
type lane struct {
	a    *Agent
	at   int         // of nodes
	left map[int]int // how often it has left each of them since its last answer
	wake chan struct{}

	mu    sync.Mutex
	calls []*call
	sent  int       // how many of them were sent on this connection
	heard time.Time // when the last answer came
	ended bool
}

type call struct {
	query *wire.KeyQuery // or
	write *wire.KeyWrite
	done  func(*wire.KeyAnswer, error)
	came  time.Time
	since time.Time // when it was sent last
}

// NewAgent returns an Agent for a cluster whose nodes serve the Redis protocol at nodes.
func NewAgent(nodes []Remote, log *slog.Logger) *Agent {
	a := &Agent{nodes: nodes, log: log}
	a.ctx, a.stop = context.WithCancel(context.Background())
	for i := range a.lanes {
		l := &lane{a: a, at: i % len(nodes), left: map[int]int{}, wake: make(chan struct{}, 1)}
		a.lanes[i] = l
		a.wg.Go(l.run)
	}
	return a
}

// Close ends the connections. What has no answer gets SHUTTING_DOWN.
func (a *Agent) Close() {
	a.stop()
	a.wg.Wait()
}

// Read implements Backend: an agent always has to ask.
func (a *Agent) Read(*wire.KeyQuery) *wire.KeyAnswer { return nil }

// Get implements Backend, as Read does.
func (a *Agent) Get([]byte) (string, bool) { return "", false }

// Query implements Backend.
func (a *Agent) Query(q *wire.KeyQuery, done func(*wire.KeyAnswer, error)) {
	a.add(&call{query: q, done: done})
}

// Write implements Backend.
func (a *Agent) Write(w *wire.KeyWrite, done func(*wire.KeyAnswer, error)) {
	a.add(&call{write: w, done: done})
}

func (a *Agent) add(c *call) {
	a.next.Lock()
	a.turn++
	l := a.lanes[a.turn%lanes]
	a.next.Unlock()
	l.mu.Lock()
	ended := l.ended
	if !ended {
		c.came = time.Now()
		l.calls = append(l.calls, c)
	}
	l.mu.Unlock()
	if ended {
		c.done(nil, errAgentClosed)
		return
	}
	select {
	case l.wake <- struct{}{}:
	default:
	}
}

var errAgentClosed = wire.Errorf(wire.Code_SHUTTING_DOWN, "the agent is closing")

// run keeps the lane connected until the agent is closed.
func (l *lane) run() {
	patience := answerTime
	for ; l.a.ctx.Err() == nil; l.giveUp(callTime) {
		c, err := l.connect(patience)
		if err != nil {
			if slow := net.Error(nil); errors.As(err, &slow) && slow.Timeout() {
				patience = min(2*patience, answerTimeMax)
			}
			if errors.Is(err, errRevoked) {
				l.giveUp(0)
			}
			l.a.warn(err)
			select {
			case <-time.After(redialPause):
			case <-l.a.ctx.Done():
			}
			continue
		}
		answered, err := l.use(c, patience)
		if answered {
			patience = answerTime
			l.a.cutOff.Store(false)
			clear(l.left)
		} else if patience = min(2*patience, answerTimeMax); patience == answerTimeMax {
			l.a.warn(err)
		}
		l.a.log.Debug("the agent goes to another node", "from", l.a.nodes[l.at].Addr, "err", err)
		l.left[l.at]++
		l.at = (l.at + 1) % len(l.a.nodes)
	}
	l.mu.Lock()
	left := l.calls
	l.calls, l.ended = nil, true
	l.mu.Unlock()
	for _, c := range left {
		c.done(nil, errAgentClosed)
	}
}

// connect returns a connection to the first node that lets the agent in, and sets l.at to that node.
// It begins at l.at, and dials the next node as well after a lead, or once all before it have failed
// (as in RFC 8305): a lost machine would otherwise keep the calls waiting for the whole of patience.
func (l *lane) connect(patience time.Duration) (first *link, err error) {
	type result struct {
		c   *link
		at  int
		err error
	}
	ctx, cancel := context.WithCancel(l.a.ctx)
	defer cancel()
	nodes, results, from := l.a.nodes, make(chan result), l.at
	var lead <-chan time.Time // nil: it is over
	refusals := 0
	for begun, ended := 0, 0; ended < begun || first == nil && begun < len(nodes); {
		if first == nil && begun < len(nodes) && (lead == nil || ended == begun) {
			at := (from + begun) % len(nodes)
			go func() {
				ctx, cancel := context.WithTimeout(ctx, patience)
				defer cancel()
				c, err := nodes[at].dial(ctx)
				results <- result{c, at, err}
			}()
			begun, lead = begun+1, time.After(l.leadOver((at+1)%len(nodes)))
		}
		select {
		case <-lead:
			lead = nil
		case r := <-results:
			switch ended++; {
			case r.err != nil:
				if err = r.err; refusesPassword(err) {
					refusals++
				}
			case first != nil:
				_ = r.c.Close()
			default:
				first, l.at = r.c, r.at
				cancel()
			}
		}
	}
	switch {
	case first != nil:
		return first, nil
	case refusals == len(nodes):
		return nil, errors.Join(errRevoked, err)
	}
	return nil, err
}

// errRevoked ends the commands and subscriptions of an agent's clients: waiting would not help them.
var errRevoked = errors.New("all nodes refuse the password of the agent")

func refusesPassword(err error) bool { return errors.Is(err, errWrongPass) }

// leadOver returns how long before a node the one in front of it is dialled. A node that is cut off
// from the majority still lets agents in. If it is the nearest, it must not win each time.
// The lead grows slowly, as nodes that hold an election are left, too.
func (l *lane) leadOver(node int) time.Duration {
	return dialLead * time.Duration(1+3*l.left[node])
}

// giveUp ends the calls that have waited for so long. It is called between connections.
func (l *lane) giveUp(patience time.Duration) {
	l.mu.Lock()
	n := 0
	for n < len(l.calls) && time.Since(l.calls[n].came) >= patience {
		n++
	}
	late := l.calls[:n]
	l.calls, l.sent = l.calls[n:], max(l.sent-n, 0)
	l.mu.Unlock()
	for _, c := range late {
		c.done(nil, wire.Errorf(wire.Code_UNAVAILABLE, "no node has answered in time"))
	}
}

// warn notes once that no node answers.
func (a *Agent) warn(err error) {
	if a.ctx.Err() == nil && !a.cutOff.Swap(true) {
		a.log.Warn("no majority of the nodes answers: commands wait", "err", err)
	}
}

// use sends calls and takes answers until the connection fails, or an answer is overdue.
// It reports whether there was any answer.
func (l *lane) use(c *link, patience time.Duration) (answered bool, err error) {
	l.mu.Lock()
	for _, each := range l.calls[:l.sent] {
		if each.write != nil {
			each.write.Again = true
		}
	}
	l.sent = 0
	l.mu.Unlock()
	over := make(chan error, 1)
	go func() { over <- l.receive(c, &answered) }()
	look := time.NewTicker(answerTime / 8)
	defer look.Stop()
	for {
		if err = l.transmit(c); err != nil {
			break
		}
		select {
		case <-l.wake:
			continue
		case <-look.C:
			if l.overdue(patience) {
				err = errors.New("the node does not answer in time")
				break
			}
			continue
		case err = <-over:
			_ = c.Close()
			return answered, err
		case <-l.a.ctx.Done():
			err = l.a.ctx.Err()
		}
		break
	}
	_ = c.Close()
	<-over
	return answered, err
}

// overdue reports whether the node has left calls without any answer for so long. While it
// answers others first, they would only take longer if they were sent again.
func (l *lane) overdue(patience time.Duration) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.sent > 0 && time.Since(l.calls[0].since) > patience && time.Since(l.heard) > patience
}

// transmit sends what was not sent yet.
func (l *lane) transmit(c *link) error {
	l.mu.Lock()
	calls := append([]*call(nil), l.calls[l.sent:]...)
	now := time.Now()
	for _, each := range calls {
		each.since = now
	}
	// They count as sent before they are, as their answers may come at once.
	l.sent = len(l.calls)
	l.mu.Unlock()
	if len(calls) == 0 {
		return nil
	}
	_ = c.SetWriteDeadline(now.Add(answerTimeMax))
	for _, each := range calls {
		name, m := "BATON.QUERY", proto.Message(each.query)
		if each.write != nil {
			name, m = "BATON.WRITE", each.write
		}
		body, err := proto.Marshal(m)
		if err != nil {
			return err
		}
		c.send([]byte(name), body)
	}
	return c.w.Flush()
}

// receive takes answers in the order of the calls.
func (l *lane) receive(c *link, answered *bool) error {
	for {
		r, err := c.read(0)
		if err != nil {
			return err
		}
		answer := &wire.AgentAnswer{}
		var refused error
		switch label, typed := strings.CutPrefix(string(r.text), agentError); {
		case r.kind == '$':
			if err := proto.Unmarshal(r.text, answer); err != nil {
				return err
			}
			l.a.paced.Store(answer.GetPaced())
		case r.kind == '-' && typed:
			code, _ := wire.CodeNamed(label)
			refused = wire.Errorf(code, "a node refused the command")
		default:
			return errors.New(string(r.text))
		}
		l.mu.Lock()
		if l.sent == 0 {
			l.mu.Unlock()
			return errReply
		}
		first := l.calls[0]
		l.calls[0] = nil
		l.calls = l.calls[1:]
		l.sent--
		l.heard = time.Now()
		*answered = true
		l.mu.Unlock()
		first.done(answer.GetAnswer(), refused)
	}
}
