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
	// silenceDoublingsMax bounds how often the response timeout doubles while the
	// cluster confirms the same owner, whose handler is then probably slow.
	silenceDoublingsMax = 3
)

// core is the client's side of one session without any IO: events and the time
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
type core struct {
	requests
	cfg  coreConfig
	book *book

	epoch         uint64          // highest seen
	trusted       uint64          // the last epoch for which trustNewOwner cleared a suspicion
	owner         *wire.NodeInfo  // as of the latest Attached
	token         string          // of the latest Attached; byte streams present it
	pass          []byte          // of the latest Attached
	permission    wire.Permission // likewise
	renewal       renewal
	attached      bool     // an Attached was received once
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
	// probedAt is when the core last began to watch for packets on the serving
	// route; see coreConfig.gotPackets.
	probedAt time.Duration
	quiet    int // consecutive response timeouts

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

type coreConfig struct {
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
	adoptCluster func(cluster []byte)
	relay        bool          // reach the owner through relays only
	silence      time.Duration // the response timeout: after it the owner counts as silent
	suspect      time.Duration // how long a node that did not answer is avoided
	book         *book
	standby      bool                              // keep a stream to the successor
	slot         float64                           // this client's position in [0, 1) within a reconnect window
	jitter       func(time.Duration) time.Duration // uniform in [0, d)
	boot         func() time.Duration              // a clock that keeps running while the machine sleeps
	// gotPackets reports whether a packet has arrived from a route's node since
	// actProbe, or since its stream began. If it is nil, a silent node counts as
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
	again     bool   // this is the retry of a warm route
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

func newCore(cfg coreConfig) *core {
	c := &core{cfg: cfg, book: cfg.book, frameLimit: wire.FrameBytesMax}
	c.bySeq = map[uint64]*call{}
	return c
}

func (c *core) act(a action) { c.actions = append(c.actions, a) }

// takeActions returns the pending actions, in order. The slice is valid until
// the next event.
func (c *core) takeActions() []action {
	a := c.actions
	c.actions = c.actions[:0]
	return a
}

// ownerName returns the owner's name for replies, or its id if it has no name.
func (c *core) ownerName() string {
	if n := c.owner.GetName(); n != "" {
		return n
	}
	return c.owner.GetId()
}

// backoff returns the delay after n failures. It doubles, and its upper half is
// random, so that clients that failed together do not retry together.
func (c *core) backoff(n int, least, most time.Duration) time.Duration {
	d := most
	if n < 16 {
		d = min(most, least<<max(0, n-1))
	}
	return d/2 + c.cfg.jitter(d/2+1)
}

// requestRoute returns the route on which requests are sent now, or nil if they
// must wait.
func (c *core) requestRoute() *route {
	if c.ended != nil {
		return nil
	}
	if c.frozen {
		if c.warm != nil && c.warm.opened {
			return c.warm
		}
		return nil
	}
	return c.serving
}

// start begins the first lookup.
func (c *core) start(now time.Duration) { c.startLookup(now, nil, 0, "") }

// startLookup begins to search for the owner after wait. hint is the probable
// owner; avoid is the node to try last.
func (c *core) startLookup(now time.Duration, hint *wire.NodeInfo, wait time.Duration, avoid string) {
	if c.ended != nil || c.lookup.on {
		return
	}
	c.lookup = lookup{on: true, hint: hint, avoid: avoid, nextAt: now + wait, lastErr: c.lookup.lastErr}
	if c.goneAt == 0 {
		c.goneAt = now
		c.joinStorm(now)
	}
	c.stepLookup(now)
}

// reroute starts a lookup because the serving node has refused a request as not
// the owner, or as unavailable.
func (c *core) reroute(now time.Duration) {
	if c.serving != nil {
		c.startLookup(now, nil, 0, "")
	}
}

// stepLookup starts the next attempt if its time has come.
func (c *core) stepLookup(now time.Duration) {
	h := &c.lookup
	if !h.on || h.attempt != nil || c.renewal.pending {
		return
	}
	if now < h.nextAt {
		c.due = minDue(c.due, h.nextAt)
		return
	}
	if c.awaitsSuccessor(now) {
		h.nextAt = now + c.cfg.silence/2
		c.due = minDue(c.due, h.nextAt)
		return
	}
	addr, relay, relayTo := c.chooseNode(now)
	h.busy = false
	r := c.newRoute(addr, relay)
	h.attempt = r
	c.planHedge(now, r)
	f := &wire.ClientFrame{}
	if o := c.cfg.open; o != nil && !c.attached && !relay {
		r.asOpen = true
		o.ClusterId = c.clusterID()
		f.Kind = &wire.ClientFrame_Open{Open: o}
	} else {
		a := c.attachReq(relay, relayTo)
		r.mayStandBy = c.attached && !relay && c.standby.route == nil && addr == nodeAddr(c.standby.next)
		a.Standby = r.mayStandBy
		f.Kind = &wire.ClientFrame_Attach{Attach: a}
	}
	c.act(action{kind: actDial, route: r.id, addr: addr, frame: f, storm: c.stormWindow(now)})
}

func (c *core) newRoute(addr string, relay bool) *route {
	c.nextRoute++
	return &route{id: c.nextRoute, addr: addr, relay: relay}
}

func (c *core) attachReq(relay bool, relayTo string) *wire.AttachReq {
	return &wire.AttachReq{
		Version: wire.Version, ClusterId: c.clusterID(), Session: c.cfg.session, Instance: c.cfg.instance,
		Secret: c.cfg.secret, Fresh: !c.attached, Epoch: c.epoch, PushAck: c.delivered, Relay: relay, RelayTo: relayTo, Listen: c.cfg.listen,
		Credentials: c.cfg.credentials, Pass: c.pass,
	}
}

// chooseNode returns the node for the next attempt: the owner, if a redirect
// named it; a relay through the redirecting node, if the owner does not
// respond; otherwise the successor or the next known node.
func (c *core) chooseNode(now time.Duration) (addr string, relay bool, relayTo string) {
	h := &c.lookup
	owner := nodeAddr(h.hint)
	if c.cfg.relay {
		if h.instead != "" {
			h.via, h.instead = h.instead, ""
		} else if owner == "" || h.via == "" {
			h.via = c.book.pickSeed(now, h.avoid)
		}
		// An OpenReq cannot be relayed.
		return h.via, c.cfg.open == nil || c.attached || owner != "", h.hint.GetId()
	}
	if h.instead != "" {
		addr, h.instead = h.instead, ""
		return addr, false, ""
	}
	if owner != "" {
		if !c.book.suspected(owner, now) {
			return owner, false, ""
		}
		if c.mayRelay(now, owner) {
			return h.via, true, h.hint.GetId()
		}
		h.hint = nil
	}
	if c.attached {
		if addr, relay, relayTo = c.chooseSuccessor(now); addr != "" {
			return addr, relay, relayTo
		}
	}
	if c.cfg.prefer != "" && !c.attached && h.round == 0 {
		if addr := c.book.find(c.cfg.prefer); addr != "" {
			return addr, false, ""
		}
	}
	waits := ""
	if c.standby.standing {
		waits = nodeAddr(c.standby.next)
	}
	addr, fresh := c.book.pick(now, h.avoid, waits)
	if !fresh && waits != "" {
		addr, _ = c.book.pick(now, h.avoid) // the standby's node is alive, and the others may not be
	}
	return addr, false, ""
}

// mayRelay reports whether to reach an unresponsive owner through the node that
// named it. Before the first attachment it does so at once, because the network
// probably blocks the direct path. Later the owner has probably crashed, and a
// relay would only delay finding its successor, so one response timeout must
// pass first.
func (c *core) mayRelay(now time.Duration, owner string) bool {
	h := &c.lookup
	if h.via == "" || h.via == owner || h.relayAddr == owner && now < h.relayAgain {
		return false
	}
	return !c.attached || now-c.goneAt >= c.cfg.silence
}

// failAttempt ends the current attempt. The next attempt begins after wait;
// unless atOnce is set, it waits at least for a growing backoff.
func (c *core) failAttempt(now time.Duration, err error, wait time.Duration, atOnce bool) {
	h := &c.lookup
	r := h.attempt
	h.attempt = nil
	h.lastErr = err
	h.round++
	h.hops = 0
	c.act(action{kind: actAttempt, attempt: Attempt{Addr: r.addr, Relay: r.relay, Err: err}})
	c.act(action{kind: actDrop, route: r.id, silent: r.silent})
	if c.serving != nil && c.lastActivity > c.goneAt && !c.waitingLong(now) {
		c.lookup = lookup{} // the serving route has responded meanwhile
		c.goneAt = 0
		c.due = minDue(c.due, now+c.silenceLimit())
		return
	}
	if h.nextAt = now + wait; !atOnce {
		c.scheduleLookup(now, max(wait, c.backoff(h.round, lookupMin, lookupMax)))
	}
	c.stepLookup(now)
}

// failUnanswered ends an attempt that got no response. The node is avoided for
// a while, and other nodes, if there are any, are tried at once.
func (c *core) failUnanswered(now time.Duration, err error) {
	h := &c.lookup
	r := h.attempt
	direct := nodeAddr(h.hint) == r.addr
	if r.relay {
		h.relayAddr, h.relayAgain = nodeAddr(h.hint), now+c.cfg.suspect
		if c.cfg.relay {
			c.book.suspect(r.addr, now+c.cfg.suspect)
		}
		h.hint = nil
		c.failAttempt(now, err, 0, false)
		return
	}
	if h.busy = wire.CodeOf(err) == wire.Code_OVERLOADED; h.busy {
		// The node is alive but overloaded: retry with a backoff that grows with
		// the size of the storm.
		c.failAttempt(now, err, c.backoff(h.round+1, stormMin, max(stormMax, c.stormWindow(now)/2)), false)
		return
	}
	c.book.suspect(r.addr, now+c.cfg.suspect)
	if direct {
		c.failAttempt(now, err, 0, c.mayRelay(now, r.addr))
		return
	}
	_, others := c.book.pick(now, r.addr, h.avoid)
	c.failAttempt(now, err, 0, others && h.round < 8)
}

// end ends the session: every call fails with why.
func (c *core) end(why error) {
	if c.ended != nil {
		return
	}
	c.ended = why
	for _, list := range [][]*call{c.waitWrite, c.waitRead, c.order} {
		for _, p := range list {
			c.release(p, Reply{}, interruptedErr(p, why))
		}
	}
	c.requests = requests{nextSeq: c.nextSeq, lastWrite: c.lastWrite, bySeq: map[uint64]*call{}}
	for _, r := range []*route{c.serving, c.warm, c.lookup.attempt, c.standby.route} {
		if r != nil {
			c.act(action{kind: actDrop, route: r.id})
		}
	}
	c.serving, c.warm, c.lookup, c.standby = nil, nil, lookup{}, standby{}
	c.due = 0
	c.act(action{kind: actEnd})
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
func (c *core) leave(how leaving) {
	if c.ended != nil {
		return
	}
	c.leaving = max(c.leaving, how)
	if c.leaving == detaching && c.serving == nil {
		c.end(errDetached) // no stream is attached: the cluster notices by itself
		return
	}
	c.sendLeave()
}

func (c *core) sendLeave() {
	r := c.requestRoute()
	if r == nil {
		return
	}
	switch c.leaving {
	case detaching:
		c.sendPushAck() // else the next client gets these pushes again
		c.act(action{kind: actSend, route: r.id, frame: &wire.ClientFrame{Kind: &wire.ClientFrame_Detach{Detach: &wire.DetachReq{}}}})
	case closing:
		c.act(action{kind: actSend, route: r.id, frame: &wire.ClientFrame{Kind: &wire.ClientFrame_Close{Close: &wire.CloseReq{}}}})
	}
}

// tick handles timeouts. It is due at nextTick; calling it earlier or later is
// harmless.
func (c *core) tick(now time.Duration) {
	c.due = 0
	if c.ended != nil {
		return
	}
	due := c.tickCalls(now)
	if c.ended != nil {
		return
	}
	due = minDue(due, c.tickHedge(now))
	due = minDue(due, c.tickHedge(now)) // again, for an attempt that the line above may have begun
	due = minDue(due, c.tickAttempt(now))
	due = minDue(due, c.tickStandby(now))
	c.stepLookup(now)
	due = minDue(due, c.tickSilence(now))
	if c.pushAckAt > 0 {
		if c.pushAckAt <= now {
			c.sendPushAck()
		} else {
			due = minDue(due, c.pushAckAt)
		}
	}
	c.due = minDue(c.due, due)
}

// nextTick returns when tick is next needed; 0 means never.
func (c *core) nextTick() time.Duration { return c.due }

// pushDelivered records that the application has received the push seq, and
// schedules the acknowledgement.
func (c *core) pushDelivered(now time.Duration, seq uint64) {
	c.delivered = max(c.delivered, seq)
	if c.delivered <= c.pushAcked {
		return
	}
	at := now + pushAckDelay
	if c.cfg.listen && c.delivered-c.pushAcked < listenerAcksAt {
		at = now + listenerAckDelay
	}
	if c.pushAckAt == 0 || at < c.pushAckAt {
		c.pushAckAt = at
		c.due = minDue(c.due, at)
	}
}

// repeatPushAck acknowledges the delivered pushes again after a change of
// stream or attachment, because earlier acknowledgements may not have reached
// the log. If they have, the owner proposes nothing.
func (c *core) repeatPushAck(now time.Duration) {
	c.pushAcked = 0
	c.pushDelivered(now, c.delivered)
}

func (c *core) sendPushAck() {
	c.pushAckAt = 0
	if c.delivered > c.pushAcked {
		c.sendAck()
	}
}

// sendAck acknowledges the received pushes and replies to the owner.
func (c *core) sendAck() {
	r := c.requestRoute()
	if r == nil {
		return
	}
	c.pushAcked = c.delivered
	c.act(action{kind: actSend, route: r.id, frame: &wire.ClientFrame{Kind: &wire.ClientFrame_PushAck{
		PushAck: &wire.PushAck{Seq: c.delivered, Ack: c.ack()}}}})
}
