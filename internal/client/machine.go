package client

import (
	"time"

	"github.com/baton-cluster/baton/internal/wire"
)

const (
	// hopsMax bounds the redirects followed without a pause; two nodes may each
	// think that the other owns the session for a moment.
	hopsMax = 4
	// lookupMin and lookupMax bound the wait between attempts to attach.
	lookupMin = 10 * time.Millisecond
	lookupMax = 400 * time.Millisecond
	// stormMin and stormMax bound that wait after a node refused the client as
	// overloaded.
	stormMin = 100 * time.Millisecond
	stormMax = 2 * time.Second
	// timeoutDoublingsMax bounds how often the response timeout doubles while the
	// cluster confirms the same owner, whose handler is then probably slow.
	timeoutDoublingsMax = 3
)

// sessionMachine is the client's side of one session without any IO: events and the time
// go in through its methods, actions come out of takeActions. It decides which
// requests are in flight, on which stream, and where to attach. It is not safe
// for concurrent use; Session is its runner.
//
// A session has up to four streams, here called routes. serving leads to the
// owner. lookup.attempt is an attempt to attach, made because no route serves
// or the serving route has stopped responding. warm leads to the target of a
// move that the owner announced. standby.route waits at the node that takes the
// session if the owner is lost.
//
//	lost, silent       attempt        Attached: becomes serving
//	Pivot              warm           Attached: becomes serving
//	Successor          standby.route  Attached: becomes serving
//	Frozen             requests go to warm instead of serving
//	Bounced            warm is dropped; requests wait
//	Unfrozen           requests go to serving again
//
// Whenever requests switch to another stream, all unanswered requests are sent
// on it again, in order: the owner's dedup window makes that harmless. Epochs
// only rise: frames from a lower epoch are ignored.
type sessionMachine struct {
	requestTable
	cfg  machineConfig
	book *addressBook

	epoch         uint64          // highest seen
	trusted       uint64          // the last epoch for which trustNewOwner cleared a suspicion
	owner         *wire.NodeInfo  // as of the latest Attached
	token         string          // of the latest Attached; byte streams present it
	pass          []byte          // of the latest Attached
	permission    wire.Permission // likewise
	renewal       renewal
	wasAttached   bool     // an Attached was received once
	cluster       []byte   // id of the session's cluster, once attached
	incompatibles []string // addresses that refused the client before it was attached
	strangers     strangers
	ttl           time.Duration // of the session, 0: not known
	ended         error         // why the session has ended for this client
	leaving       leaving
	frameLimit    int

	nextRoute    int
	serving      *route
	warm         *route
	standby      standby
	frozen       bool // the owner has accepted no requests since frozenAt
	frozenAt     time.Duration
	lookup       lookup
	goneAt       time.Duration // when service was lost, 0: it was not
	lastActivity time.Duration
	// probedAt is when the machine last began to watch for packets on the serving
	// route; see machineConfig.gotPackets.
	probedAt time.Duration
	timeouts int // consecutive response timeouts

	received  uint64 // highest push received
	pushNext  uint64 // from the first Attached: the first push that this client must get
	gapTo     uint64 // the last push reported to the application as missed
	delivered uint64 // highest push delivered to the application
	pushAcked uint64
	pushAckAt time.Duration

	due     time.Duration // when tick is needed, 0: never
	actions []action
}

// leaving is how the application has requested to leave the session, if at all.
type leaving uint8

const (
	staying leaving = iota
	detaching
	closing
)

type machineConfig struct {
	session string
	secret  []byte
	// credentials are sent with each attach. renews: the application can supply new ones.
	credentials []byte
	renews      bool
	instance    []byte
	open        *wire.OpenReq // set: the session is to be opened first
	listen      bool          // the client only reads
	prefer      string        // open it at this node (id or name), if known
	cluster     func() []byte // returns the client's cluster id
	// adoptCluster is called with the id of a cluster that has replaced the
	// client's.
	adoptCluster    func(cluster []byte)
	relay           bool          // reach the owner through relays only
	responseTimeout time.Duration // the response timeout: after it the owner counts as silent
	suspectFor      time.Duration // how long a node that did not answer is avoided
	book            *addressBook
	standby         bool                              // keep a stream to the successor
	slot            float64                           // this client's position in [0, 1) within a reconnect window
	jitter          func(time.Duration) time.Duration // uniform in [0, d)
	boot            func() time.Duration              // a clock that keeps running while the machine sleeps
	// gotPackets reports whether a packet has arrived from a route's node since
	// actCountPackets, or since its stream began. If it is nil, a silent node counts as
	// lost.
	gotPackets func(route int) bool
	// rtt returns the recent round-trip time to a route's node; nil: not known.
	rtt func(route int) time.Duration
	// hedgeDelay returns how long an attempt waits for a connection to addr
	// before it tries another address, or 0 if there is a connection. If it is
	// nil, an attempt waits until the dial fails.
	hedgeDelay func(addr string) time.Duration
}

// route is one stream, dialled or being dialled.
type route struct {
	id         int
	addr       string // the node that the stream connects to
	relay      bool   // that node forwards it
	opened     bool   // its first frame was sent
	asOpen     bool   // its first frame was an OpenReq
	serving    bool
	silent     bool          // no response arrived
	mayStandBy bool          // the attempt may become the standby instead of being redirected
	deadline   time.Duration // for the response to its first frame
	extensions int           // how often deadline was extended
	anyNode    bool          // another node would do as well
	hedgeAt    time.Duration // when to try another address unless it is opened, 0: never
	// For a warm route.
	migration uint64
	target    *wire.NodeInfo
	token     []byte
	epoch     uint64 // the source's
	warmed    bool   // the target has responded
	isRetry   bool   // this is the retry of a warm route
}

// lookup is the search for a node to attach at.
type lookup struct {
	on      bool
	attempt *route
	nextAt  time.Duration
	callAt  time.Duration  // replaces nextAt when a call arrives; see scheduleLookup
	round   int            // failures so far
	hops    int            // redirects followed since the last failure
	hint    *wire.NodeInfo // the owner, by the last redirect
	via     string         // the node that sent that redirect
	avoid   string         // the node that stopped responding to requests
	instead string         // the address to try next, after a hedged attempt
	busy    bool           // the last node is alive but overloaded: retry it
	lastErr error
	// A relay to relayAddr failed, and is not retried before relayAgain.
	relayAddr  string
	relayAgain time.Duration
}

func newSessionMachine(cfg machineConfig) *sessionMachine {
	m := &sessionMachine{cfg: cfg, book: cfg.book, frameLimit: wire.FrameBytesMax}
	m.bySeq = map[uint64]*call{}
	return m
}

func (m *sessionMachine) act(a action) { m.actions = append(m.actions, a) }

// takeActions returns the pending actions, in order. The slice is valid until
// the next event.
func (m *sessionMachine) takeActions() []action {
	a := m.actions
	m.actions = m.actions[:0]
	return a
}

// ownerName returns the owner's name for replies, or its id if it has no name.
func (m *sessionMachine) ownerName() string {
	if n := m.owner.GetName(); n != "" {
		return n
	}
	return m.owner.GetId()
}

// backoff returns the delay after n failures. It doubles, and its upper half is
// random, so that clients that failed together do not retry together.
func (m *sessionMachine) backoff(n int, least, most time.Duration) time.Duration {
	d := most
	if n < 16 {
		d = min(most, least<<max(0, n-1))
	}
	return d/2 + m.cfg.jitter(d/2+1)
}

// requestRoute returns the route on which requests are sent now, or nil if they
// must wait.
func (m *sessionMachine) requestRoute() *route {
	if m.ended != nil {
		return nil
	}
	if m.frozen {
		if m.warm != nil && m.warm.opened {
			return m.warm
		}
		return nil
	}
	return m.serving
}

// start begins the first lookup.
func (m *sessionMachine) start(now time.Duration) { m.startLookup(now, nil, 0, "") }

// startLookup begins to search for the owner after wait. hint is the probable
// owner; avoid is the node to try last.
func (m *sessionMachine) startLookup(now time.Duration, hint *wire.NodeInfo, wait time.Duration, avoid string) {
	if m.ended != nil || m.lookup.on {
		return
	}
	m.lookup = lookup{on: true, hint: hint, avoid: avoid, nextAt: now + wait, lastErr: m.lookup.lastErr}
	if m.goneAt == 0 {
		m.goneAt = now
		m.joinStorm(now)
	}
	m.stepLookup(now)
}

// reroute starts a lookup because the serving node has refused a request as not
// the owner, or as unavailable.
func (m *sessionMachine) reroute(now time.Duration) {
	if m.serving != nil {
		m.startLookup(now, nil, 0, "")
	}
}

// stepLookup starts the next attempt if its time has come.
func (m *sessionMachine) stepLookup(now time.Duration) {
	l := &m.lookup
	if !l.on || l.attempt != nil || m.renewal.pending {
		return
	}
	if now < l.nextAt {
		m.due = minDue(m.due, l.nextAt)
		return
	}
	if m.awaitsSuccessor(now) {
		l.nextAt = now + m.cfg.responseTimeout/2
		m.due = minDue(m.due, l.nextAt)
		return
	}
	addr, relay, relayTo := m.chooseNode(now)
	l.busy = false
	r := m.newRoute(addr, relay)
	l.attempt = r
	m.planHedge(now, r)
	f := &wire.ClientFrame{}
	if o := m.cfg.open; o != nil && !m.wasAttached && !relay {
		r.asOpen = true
		o.ClusterId = m.clusterID()
		f.Kind = &wire.ClientFrame_Open{Open: o}
	} else {
		a := m.attachReq(relay, relayTo)
		r.mayStandBy = m.wasAttached && !relay && m.standby.route == nil && addr == nodeAddr(m.standby.next)
		a.Standby = r.mayStandBy
		f.Kind = &wire.ClientFrame_Attach{Attach: a}
	}
	m.act(action{kind: actDial, route: r.id, addr: addr, frame: f, storm: m.stormWindow(now)})
}

func (m *sessionMachine) newRoute(addr string, relay bool) *route {
	m.nextRoute++
	return &route{id: m.nextRoute, addr: addr, relay: relay}
}

func (m *sessionMachine) attachReq(relay bool, relayTo string) *wire.AttachReq {
	return &wire.AttachReq{
		Version: wire.Version, ClusterId: m.clusterID(), Session: m.cfg.session, Instance: m.cfg.instance,
		Secret: m.cfg.secret, Fresh: !m.wasAttached, Epoch: m.epoch, PushAck: m.delivered, Relay: relay, RelayTo: relayTo, Listen: m.cfg.listen,
		Credentials: m.cfg.credentials, Pass: m.pass,
	}
}

// chooseNode returns the node for the next attempt: the owner, if a redirect
// named it; a relay through the redirecting node, if the owner does not
// respond; otherwise the successor or the next known node.
func (m *sessionMachine) chooseNode(now time.Duration) (addr string, relay bool, relayTo string) {
	l := &m.lookup
	owner := nodeAddr(l.hint)
	if m.cfg.relay {
		if l.instead != "" {
			l.via, l.instead = l.instead, ""
		} else if owner == "" || l.via == "" {
			l.via = m.book.pickSeed(now, l.avoid)
		}
		// An OpenReq cannot be relayed.
		return l.via, m.cfg.open == nil || m.wasAttached || owner != "", l.hint.GetId()
	}
	if l.instead != "" {
		addr, l.instead = l.instead, ""
		return addr, false, ""
	}
	if owner != "" {
		if !m.book.suspected(owner, now) {
			return owner, false, ""
		}
		if m.mayRelay(now, owner) {
			return l.via, true, l.hint.GetId()
		}
		l.hint = nil
	}
	if m.wasAttached {
		if addr, relay, relayTo = m.chooseSuccessor(now); addr != "" {
			return addr, relay, relayTo
		}
	}
	if m.cfg.prefer != "" && !m.wasAttached && l.round == 0 {
		if addr := m.book.find(m.cfg.prefer); addr != "" {
			return addr, false, ""
		}
	}
	waits := ""
	if m.standby.standing {
		waits = nodeAddr(m.standby.next)
	}
	addr, fresh := m.book.pick(now, l.avoid, waits)
	if !fresh && waits != "" {
		addr, _ = m.book.pick(now, l.avoid) // the standby's node is alive, and the others may not be
	}
	return addr, false, ""
}

// mayRelay reports whether to reach an unresponsive owner through the node that
// named it. Before the first attachment it does so at once, because the network
// probably blocks the direct path. Later the owner has probably crashed, and a
// relay would only delay finding its successor, so one response timeout must
// pass first.
func (m *sessionMachine) mayRelay(now time.Duration, owner string) bool {
	l := &m.lookup
	if l.via == "" || l.via == owner || l.relayAddr == owner && now < l.relayAgain {
		return false
	}
	return !m.wasAttached || now-m.goneAt >= m.cfg.responseTimeout
}

// failAttempt ends the current attempt. The next attempt begins after wait;
// unless atOnce is set, it waits at least for a growing backoff.
func (m *sessionMachine) failAttempt(now time.Duration, err error, wait time.Duration, atOnce bool) {
	l := &m.lookup
	r := l.attempt
	l.attempt = nil
	l.lastErr = err
	l.round++
	l.hops = 0
	m.act(action{kind: actAttempt, attempt: Attempt{Addr: r.addr, Relay: r.relay, Err: err}})
	m.act(action{kind: actDrop, route: r.id, silent: r.silent})
	if m.serving != nil && m.lastActivity > m.goneAt && !m.waitingLong(now) {
		m.lookup = lookup{} // the serving route has responded meanwhile
		m.goneAt = 0
		m.due = minDue(m.due, now+m.ownerTimeout())
		return
	}
	if l.nextAt = now + wait; !atOnce {
		m.scheduleLookup(now, max(wait, m.backoff(l.round, lookupMin, lookupMax)))
	}
	m.stepLookup(now)
}

// failUnanswered ends an attempt that got no response. The node is avoided for
// a while, and other nodes, if there are any, are tried at once.
func (m *sessionMachine) failUnanswered(now time.Duration, err error) {
	l := &m.lookup
	r := l.attempt
	direct := nodeAddr(l.hint) == r.addr
	if r.relay {
		l.relayAddr, l.relayAgain = nodeAddr(l.hint), now+m.cfg.suspectFor
		if m.cfg.relay {
			m.book.suspect(r.addr, now+m.cfg.suspectFor)
		}
		l.hint = nil
		m.failAttempt(now, err, 0, false)
		return
	}
	if l.busy = wire.CodeOf(err) == wire.Code_OVERLOADED; l.busy {
		// The node is alive but overloaded: retry with a backoff that grows with
		// the size of the storm.
		m.failAttempt(now, err, m.backoff(l.round+1, stormMin, max(stormMax, m.stormWindow(now)/2)), false)
		return
	}
	m.book.suspect(r.addr, now+m.cfg.suspectFor)
	if direct {
		m.failAttempt(now, err, 0, m.mayRelay(now, r.addr))
		return
	}
	_, others := m.book.pick(now, r.addr, l.avoid)
	m.failAttempt(now, err, 0, others && l.round < 8)
}

// end ends the session: every call fails with why.
func (m *sessionMachine) end(why error) {
	if m.ended != nil {
		return
	}
	m.ended = why
	for _, list := range [][]*call{m.waitWrite, m.waitRead, m.order} {
		for _, p := range list {
			m.release(p, Reply{}, interruptedErr(p, why))
		}
	}
	m.requestTable = requestTable{nextSeq: m.nextSeq, lastWrite: m.lastWrite, bySeq: map[uint64]*call{}}
	for _, r := range []*route{m.serving, m.warm, m.lookup.attempt, m.standby.route} {
		if r != nil {
			m.act(action{kind: actDrop, route: r.id})
		}
	}
	m.serving, m.warm, m.lookup, m.standby = nil, nil, lookup{}, standby{}
	m.due = 0
	m.act(action{kind: actEnd})
}

// interruptedErr returns the error for a call that is pending when the session
// ends with why.
func interruptedErr(p *call, why error) error {
	if p.readOnly || p.attempt == 0 {
		return why
	}
	e := wire.AsError(why)
	return &wire.CausedError{Err: wire.Errorf(e.Code, "%s; whether the write took effect is not known", e.Message), Cause: why}
}

// leave detaches from the session or closes it. The frame is sent on the
// serving route, or on the next route that serves.
func (m *sessionMachine) leave(how leaving) {
	if m.ended != nil {
		return
	}
	m.leaving = max(m.leaving, how)
	if m.leaving == detaching && m.serving == nil {
		m.end(errDetached) // no stream is attached: the cluster notices by itself
		return
	}
	m.sendLeave()
}

func (m *sessionMachine) sendLeave() {
	r := m.requestRoute()
	if r == nil {
		return
	}
	switch m.leaving {
	case detaching:
		m.sendPushAck() // else the next client gets these pushes again
		m.act(action{kind: actSend, route: r.id, frame: &wire.ClientFrame{Kind: &wire.ClientFrame_Detach{Detach: &wire.DetachReq{}}}})
	case closing:
		m.act(action{kind: actSend, route: r.id, frame: &wire.ClientFrame{Kind: &wire.ClientFrame_Close{Close: &wire.CloseReq{}}}})
	}
}

// tick handles timeouts. It is due at nextTick; calling it earlier or later is
// harmless.
func (m *sessionMachine) tick(now time.Duration) {
	m.due = 0
	if m.ended != nil {
		return
	}
	due := m.tickCalls(now)
	if m.ended != nil {
		return
	}
	due = minDue(due, m.tickHedge(now))
	due = minDue(due, m.tickHedge(now)) // again, for an attempt that the line above may have begun
	due = minDue(due, m.tickAttempt(now))
	due = minDue(due, m.tickStandby(now))
	m.stepLookup(now)
	due = minDue(due, m.tickSilence(now))
	if m.pushAckAt > 0 {
		if m.pushAckAt <= now {
			m.sendPushAck()
		} else {
			due = minDue(due, m.pushAckAt)
		}
	}
	m.due = minDue(m.due, due)
}

// nextTick returns when tick is next needed; 0 means never.
func (m *sessionMachine) nextTick() time.Duration { return m.due }

// pushDelivered records that the application has received the push seq, and
// schedules the acknowledgement.
func (m *sessionMachine) pushDelivered(now time.Duration, seq uint64) {
	m.delivered = max(m.delivered, seq)
	if m.delivered <= m.pushAcked {
		return
	}
	at := now + pushAckDelay
	if m.cfg.listen && m.delivered-m.pushAcked < listenerAcksAt {
		at = now + listenerAckDelay
	}
	if m.pushAckAt == 0 || at < m.pushAckAt {
		m.pushAckAt = at
		m.due = minDue(m.due, at)
	}
}

// repeatPushAck acknowledges the delivered pushes again after a change of
// stream or attachment, because earlier acknowledgements may not have reached
// the log. If they have, the owner proposes nothing.
func (m *sessionMachine) repeatPushAck(now time.Duration) {
	m.pushAcked = 0
	m.pushDelivered(now, m.delivered)
}

func (m *sessionMachine) sendPushAck() {
	m.pushAckAt = 0
	if m.delivered > m.pushAcked {
		m.sendAck()
	}
}

// sendAck acknowledges the received pushes and replies to the owner.
func (m *sessionMachine) sendAck() {
	r := m.requestRoute()
	if r == nil {
		return
	}
	m.pushAcked = m.delivered
	m.act(action{kind: actSend, route: r.id, frame: &wire.ClientFrame{Kind: &wire.ClientFrame_PushAck{
		PushAck: &wire.PushAck{Seq: m.delivered, Ack: m.ack()}}}})
}
