package client

import (
	"time"

	"github.com/baton-cluster/baton/internal/wire"
)

// sessionMachine is the client's side of one session without any IO: events and
// the time go in through its methods, and actions come out through out. It
// decides which requests are in flight, on which stream, and where to attach.
// It is not safe for concurrent use; runner drives it.
//
// A session has up to four streams, called routes:
//
//	serving         leads to the owner
//	lookup.attempt  is an attempt to attach while the owner is unknown or in doubt
//	warm            leads to the target of a move that the owner announced
//	standby.route   waits at the node that takes the session if the owner is lost
//
// Any route that receives Attached becomes the serving route. state decides which
// route carries the requests; see state.go. Whenever requests switch to another
// route, all unanswered requests are sent on it again, in order: the owner's
// dedup window makes that harmless. Epochs only rise: frames from a lower epoch
// are ignored.
type sessionMachine struct {
	cfg  machineConfig
	book *addressBook
	out  actionQueue

	state   state
	ended   error // why the session is in stateEnded; nil in other states
	leaving leaving
	// openCopies counts the OpenReqs that were sent and may still take effect.
	openCopies int

	// From the latest Attached.
	epoch uint64 // or from a later response
	owner *wire.NodeInfo
	pass  []byte
	// identityTag is from the first Attached. Nodes refuse later credentials that name another identity.
	identityTag  string
	recovery     uint32 // see wire.Life
	known        string // of a login, once it has been attached; see wire.AttachReq
	permission   wire.Permission
	refusesClose bool          // as in wire.Attached
	ttl          time.Duration // 0: not known
	frameLimit   int
	cluster      []byte // from the first Attached

	calls   requestTable
	pushes  pushTracker
	signals signalSender
	streams []*streamState // until the owner has released them
	boot    bootClock

	followed       []*followedQuery
	lastFollowedID uint64

	nextRoute int
	serving   *route // set if and only if state.hasOwner
	warm      *route
	standby   standby
	lookup    lookup // zero unless state.searching
	storm     storm
	silence   silenceWatch
	line      lineWatch

	frozenAt     time.Duration // when the owner froze, if state.frozen
	lastActivity time.Duration // when the owner or a move's target last sent a frame
	probedAt     time.Duration // when the owner was last probed
	timeouts     int           // the owner's consecutive response timeouts

	trusted       uint64   // the last epoch for which trustNewOwner cleared a suspicion
	incompatibles []string // addresses that refused the client before it was attached
	foreignNodes  foreignNodes
	renewal       renewal
}

// leaving is how the application has requested to leave the session, if at all.
type leaving uint8

const (
	staying leaving = iota
	detaching
	closing
)

// machineConfig configures a sessionMachine, and connects it to its client.
type machineConfig struct {
	session         string
	secret          []byte
	login, mayOpen  bool   // as in wire.AttachReq
	tab             []byte // likewise
	credentials     []byte // sent with each attach
	renews          bool   // the application can supply new credentials
	instance        []byte
	open            *wire.OpenReq // set: the session is to be opened first
	listen          bool          // the client only reads
	prefer          string        // open the session at this node (id, name or address), if known
	anyID           bool          // end with an idOffer if a node offers another id
	relay           bool          // reach the owner through relays only
	standby         bool          // keep a stream to the successor
	responseTimeout time.Duration
	slot            float64 // this client's position in [0, 1) within a reconnect window

	book         *addressBook
	cluster      func() []byte                     // returns the client's cluster id
	adoptCluster func(cluster []byte)              // receives the id of a cluster that has replaced the client's
	jitter       func(time.Duration) time.Duration // uniform in [0, d)
	boot         func() time.Duration              // a clock that keeps running while the computer sleeps
	// gotPackets reports whether a route's node has acknowledged a packet since
	// actCountPackets, or since its stream began. If it is nil, the owner is not
	// probed, and a silent node counts as lost.
	gotPackets func(route int) bool
	// packetsReceived returns the number of packets that a route's connection has
	// received. If it is nil, a silent owner brings no standby stream forward.
	packetsReceived func(route int) uint64
	// rtt returns the recent round-trip time to a route's node, 0 if unknown.
	rtt func(route int) time.Duration
	// hedgeDelay returns how long an attempt waits for a connection to addr
	// before it tries another address, or 0 if there is a connection.
	hedgeDelay func(addr string) time.Duration
}

// suspectTimeouts is the length of a suspicion, in response timeouts.
const suspectTimeouts = 2

// backoff returns the delay after n failures. It doubles, and its upper half is
// random, so that clients that failed together do not retry together.
func (c *machineConfig) backoff(n int, least, most time.Duration) time.Duration {
	d := most
	if n < 16 {
		d = min(most, least<<max(0, n-1))
	}
	return d/2 + c.jitter(d/2+1)
}

// route is one stream, dialled or being dialled.
type route struct {
	id       int
	addr     string // the node that the stream connects to
	relay    bool   // that node forwards the stream
	opened   bool   // the first frame was sent
	accepted bool   // a move's target sent Warm, or the successor sent Standing
	// hadRequest is set once a request was sent on the route.
	hadRequest bool
	// deadline is when to give up the dial or, once the route is opened, the wait
	// for the first response; 0 means never.
	deadline time.Duration

	// For an attempt.
	asOpen     bool // the first frame was an OpenReq
	mayStandBy bool // the attempt may become the standby instead of being redirected
	anyNode    bool // another node would do as well
	extensions int  // how often deadline was extended
	silent     bool // the attempt timed out

	// attachedBy is the time by which the frame Attached must arrive on a standby route. It is 0 until another node names
	// the successor as the owner.
	attachedBy time.Duration

	// For a warm route.
	move    *wire.Pivot // the owner's announcement
	isRetry bool        // an earlier warm route for this move broke
}

func newSessionMachine(cfg machineConfig) *sessionMachine {
	m := &sessionMachine{cfg: cfg, book: cfg.book, frameLimit: wire.FrameBytesMax}
	m.calls.bySeq = map[uint64]*call{}
	m.pushes = pushTracker{out: &m.out, listener: cfg.listen}
	m.boot = bootClock{source: cfg.boot}
	m.standby = standby{out: &m.out, cfg: &m.cfg}
	return m
}

// start begins the first lookup.
func (m *sessionMachine) start(now time.Duration) { m.startLookup(now, lookup{nextAt: now}) }

// tick handles timeouts. It is due at out.due; calling it earlier or later is
// harmless.
func (m *sessionMachine) tick(now time.Duration) {
	m.out.due = 0
	if m.state == stateEnded {
		return
	}
	m.tickCalls(now)
	m.tickRecovery(now)
	m.tickAttempt(now)
	m.tickStandby(now)
	m.tickSilence(now)
	m.stepLookup(now)
	m.tickOwner(now)
	m.tickLine(now)
	m.flushSignals(now)
	if m.out.reached(now, m.pushes.ackAt) {
		m.sendPushAck()
	}
}

// ownerName returns the owner's name for replies, or its id if it has no name.
func (m *sessionMachine) ownerName() string {
	if n := m.owner.GetName(); n != "" {
		return n
	}
	return m.owner.GetId()
}

// requestRoute returns the route on which requests are sent now, or nil if they
// must wait.
func (m *sessionMachine) requestRoute() *route {
	switch {
	case !m.state.frozen():
		return m.serving
	case m.warm != nil && m.warm.opened:
		return m.warm
	}
	return nil
}

// routes returns the session's routes; absent routes are nil.
func (m *sessionMachine) routes() [4]*route {
	return [...]*route{m.serving, m.warm, m.lookup.attempt, m.standby.route}
}

func (m *sessionMachine) newRoute(addr string, relay bool) *route {
	m.nextRoute++
	return &route{id: m.nextRoute, addr: addr, relay: relay}
}

// attachReq returns the first frame for a new route.
func (m *sessionMachine) attachReq(relay bool, relayTo string) *wire.AttachReq {
	return &wire.AttachReq{
		Version:     wire.Version,
		ClusterId:   m.clusterID(),
		Session:     m.cfg.session,
		Instance:    m.cfg.instance,
		Secret:      m.cfg.secret,
		Fresh:       !m.state.wasAttached(),
		Epoch:       m.epoch,
		PushAck:     m.pushes.resumeAfter(),
		Relay:       relay,
		RelayTo:     relayTo,
		Listen:      m.cfg.listen,
		Credentials: m.cfg.credentials,
		IdentityTag: m.identityTag,
		Pass:        m.pass,
		Recovery:    m.recovery,
		Login:       m.cfg.login,
		Open:        m.cfg.mayOpen,
		Tab:         m.cfg.tab,
		Known:       m.known,
	}
}

// suspect makes all sessions of the client avoid addr for a while.
func (m *sessionMachine) suspect(now time.Duration, addr string) {
	m.book.health.suspect(addr, now+suspectTimeouts*m.cfg.responseTimeout)
}

func (m *sessionMachine) isSuspected(now time.Duration, addr string) bool {
	return m.book.health.get(addr, now) == suspected
}

// end ends the session: every call fails with why.
func (m *sessionMachine) end(why error) {
	if !m.state.apply(eventEnded) {
		return
	}
	m.ended = why
	for _, p := range m.calls.all() {
		m.out.release(p, Reply{}, interruptedErr(p, why))
	}
	m.calls = requestTable{}
	m.endStreams(why)
	for _, r := range m.routes() {
		m.out.drop(r)
	}
	m.serving, m.warm, m.lookup, m.standby.route = nil, nil, lookup{}, nil
	m.out.due = 0
	m.out.add(action{kind: actEnd})
}

// interruptedErr returns the error for a call that is pending when the session
// ends with why.
func interruptedErr(p *call, why error) error {
	if p.readOnly || p.attempt == 0 {
		return why
	}
	e := wire.AsError(why)
	return wire.Errorf(e.Code, "%s; whether the write took effect is not known", e.Message).WithCause(why)
}

// leave detaches from the session or closes it. The frame is sent on the
// serving route, or on the next route that serves.
func (m *sessionMachine) leave(how leaving) {
	if m.ended != nil {
		return
	}
	m.leaving = max(m.leaving, how)
	if m.leaving == detaching {
		m.leaveStreams(errDetached)
	}
	if m.leaving == detaching && m.serving == nil {
		m.end(errDetached) // no stream is attached: the cluster notices by itself
		return
	}
	m.sendLeave()
}

// sendLeave sends the Detach or Close that the application requested, if any.
func (m *sessionMachine) sendLeave() {
	r := m.requestRoute()
	if r == nil {
		return
	}
	switch m.leaving {
	case detaching:
		m.sendPushAck() // else the next client gets these pushes again
		m.out.send(r, &wire.ClientFrame{Kind: &wire.ClientFrame_Detach{Detach: &wire.DetachReq{}}})
	case closing:
		m.out.send(r, &wire.ClientFrame{Kind: &wire.ClientFrame_Close{Close: &wire.CloseReq{}}})
	}
}

// sendPushAck acknowledges the delivered pushes, unless that has been done.
func (m *sessionMachine) sendPushAck() {
	m.pushes.ackAt = 0
	if m.pushes.delivered > m.pushes.acked {
		m.sendAck()
	}
}

// sendAck acknowledges the received pushes and replies to the owner.
func (m *sessionMachine) sendAck() {
	r := m.requestRoute()
	if r == nil {
		return
	}
	m.pushes.acked = m.pushes.delivered
	m.out.send(r, &wire.ClientFrame{Kind: &wire.ClientFrame_PushAck{
		PushAck: &wire.PushAck{Seq: m.pushes.delivered, Ack: m.calls.ack()}}})
}
