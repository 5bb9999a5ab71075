package app

import (
	"bytes"
	"context"
	"encoding/hex"
	"encoding/json"
	"errors"
	"log/slog"
	"maps"
	"math"
	"math/bits"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cespare/xxhash/v2"
	"github.com/coder/websocket"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/rpcnet/connlimit"
	"github.com/baton-cluster/baton/store/state"
	"github.com/baton-cluster/baton/worker/admission"
	"github.com/baton-cluster/baton/worker/internal/overload"
	"github.com/baton-cluster/baton/worker/internal/recent"
	"github.com/baton-cluster/baton/worker/room"
)

const (
	// ConnsMax bounds the apps that are connected to one node.
	ConnsMax = 256
	// tokenPrefixesMax bounds the session types that the apps of one token serve at a node.
	tokenPrefixesMax = wire.AppPrefixesMax / 8
	// warnEvery is the least interval between warnings that no app is connected.
	warnEvery = 10 * time.Second
)

// Config holds the dependencies of a Pool. All fields are required.
type Config struct {
	// Self is this node's name.
	Self string
	// Nodes returns the nodes that may own sessions, in a stable order.
	Nodes func() []Node
	View  func(func(*state.Reader))
	Gate  *admission.CallerGate
	Log   *slog.Logger
	// Clock paces the pool's polls. Its wall time converts the Unix time of an alarm to a delay.
	Clock env.Clock
	// FindToken returns the valid API token with a hash, or nil, or an error if it cannot tell.
	FindToken func(hash []byte) (*wire.APIToken, error)
	// HandlerTimeout is the time limit of a handler in an app, or 0 for no limit. If the limit passes while the app
	// does not answer pings either, the app counts as lost, and the request runs again.
	HandlerTimeout time.Duration
	// Tuning overrides HandlerTimeout. It may be nil.
	Tuning wire.TuningSource
	// ChargeTime counts the time that an app has spent on a user's requests against that user's rate limit, at all
	// nodes. It must not block.
	ChargeTime func(user wire.CallerKey, spent time.Duration)
	// Rooms returns the rooms of this node's sessions to which at least one member is connected.
	Rooms func() []*room.Room
	// Call calls a method of a session at the session's owner, with retries, so that the call takes effect once; see
	// backend.Caller.Call.
	Call func(ctx context.Context, session, method string, payload []byte) ([]byte, error)
}

// Stats counts the apps that are connected to a node, and the outcomes of the requests that the node has sent them.
type Stats struct {
	Connected int
	// OK and Failed count the results of handlers and tasks. Missed counts the requests that were sent again because
	// the app had not cached the session's state. Lost counts the requests whose app disconnected or stopped
	// responding. Crashed counts the requests that failed with APP_CRASHED, and Postponed the attempts that found no
	// app.
	OK, Failed, Missed, Lost, Crashed, Postponed uint64
	// Rooms is the number of rooms that apps host now. Unsaved counts how often an app has failed to save its memory of
	// a session when it stopped hosting the session's room.
	Rooms   int
	Unsaved uint64
	// MemoryLosses counts how often an app has lost unsaved changes of the data that it keeps in memory for a session.
	// It has an entry for each reason, such as "app_lost".
	MemoryLosses map[string]uint64
}

// Pool holds the connections of the apps to one node, and chooses the app for each run.
type Pool struct {
	cfg      Config
	ctx      context.Context
	cancel   context.CancelCauseFunc
	serving  sync.WaitGroup
	suspects suspects
	places   admission.Budget // limits the connections to ConnsMax, including those that have sent no hello
	changed  chan struct{}    // signals Report that an app has connected or disconnected
	version  atomic.Uint64    // incremented whenever an app connects or disconnects
	warned   atomic.Int64     // when the last warning about a missing app was logged, in Unix nanoseconds
	// connectedAt is handler.Hooks.AppConnectedAt.
	connectedAt atomic.Uint64

	ok, failed, missed, lost, crashed, postponed, unsaved atomic.Uint64
	hosted                                                atomic.Int64
	hostings                                              hostings
	memoryLosses                                          memoryLosses
	// tooNew has recent sessions whose requests failed because all connected apps have a lower state version than the
	// session.
	tooNew recent.Sessions
	// postponedFor has recent sessions whose requests have found no app.
	postponedFor recent.Sessions

	mu        sync.Mutex
	conns     []*conn // the connected apps; copied on write, so readers may keep the slice
	processes processes
}

// NewPool returns a Pool without apps.
func NewPool(cfg Config) *Pool {
	p := &Pool{cfg: cfg, changed: make(chan struct{}, 1), processes: processes{}}
	p.places.Limits = admission.Limits{Token: admission.Usage{Count: ConnsMax}, All: admission.Usage{Count: ConnsMax}}
	p.ctx, p.cancel = context.WithCancelCause(context.Background())
	return p
}

// Close ends all connections, and waits for their goroutines.
func (p *Pool) Close() {
	p.mu.Lock()
	p.cancel(wire.Errorf(wire.Code_SHUTTING_DOWN, "the node is shutting down"))
	p.mu.Unlock()
	p.serving.Wait()
}

// Stats returns the counts since the Pool was made.
func (p *Pool) Stats() Stats {
	return Stats{len(p.connections()), p.ok.Load(), p.failed.Load(), p.missed.Load(), p.lost.Load(), p.crashed.Load(), p.postponed.Load(),
		int(p.hosted.Load()), p.unsaved.Load(), p.memoryLosses.byReason()}
}

// connections returns the connected apps.
func (p *Pool) connections() []*conn {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.conns
}

// findToken looks up an API token by its hash in the local replica. It returns nil unless the token is valid and has
// the role app.
func (p *Pool) findToken(hash []byte) (t *wire.APIToken) {
	p.cfg.View(func(st *state.Reader) { t = st.APITokenByHash(hash) })
	if t.GetRole() != wire.TokenRole_TOKEN_ROLE_APP {
		return nil
	}
	return t
}

// ServeHTTP authenticates an app and serves its WebSocket until the connection ends.
func (p *Pool) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	text, _ := strings.CutPrefix(r.Header.Get("Authorization"), "Bearer ")
	hash := wire.HashAPIToken(text)
	token, unavailable := p.cfg.FindToken(hash)
	switch {
	case unavailable != nil:
		refuse(w, http.StatusServiceUnavailable, wire.Code_UNAVAILABLE, wire.AsError(unavailable).Message)
		return
	case token.GetRole() != wire.TokenRole_TOKEN_ROLE_APP:
		refuse(
			w,
			http.StatusUnauthorized,
			wire.Code_TOKEN_UNKNOWN,
			"the token is unknown, revoked or not of the role app: create one with `baton token create NAME --role app`",
		)
		return
	case !strings.Contains(r.Header.Get("Sec-WebSocket-Protocol"), Subprotocol):
		refuse(w, http.StatusBadRequest, wire.Code_BAD_REQUEST, "this is for WebSockets with the subprotocol "+Subprotocol)
		return
	}
	connlimit.FromContext(r.Context()).Exempt()
	caller := p.cfg.Gate.Admit(admission.Credentials{Port: admission.App, Token: token})
	defer caller.Leave()
	if caller.Reserve(&p.places, admission.Usage{Count: 1}) != nil || !p.beginServing() {
		refuse(w, http.StatusServiceUnavailable, wire.Code_TOO_MANY, "the node is stopping, or has as many apps as it may")
		return
	}
	defer p.serving.Done()
	caller.Stay()
	ws, err := websocket.Accept(w, r, &websocket.AcceptOptions{Subprotocols: []string{Subprotocol}})
	if err != nil {
		return // Accept has sent the response
	}
	ws.SetReadLimit(-1) // readFrame has the limit, and reports it as a typed error
	c := &conn{
		ws:        ws,
		tokenHash: hash,
		prefix:    token.GetPrefix(),
		since:     time.Now(),
		seed:      rand.Uint64(),
		out:       make(chan []byte, queuedMax),
		pending:   map[uint64]*exchange{},
		rooms:     map[string]*exchange{},
		left:      make(chan struct{}),
		log:       p.cfg.Log.With("token", token.GetName(), "remote", r.RemoteAddr),
	}
	c.ctx, c.end = context.WithCancelCause(p.ctx)
	c.turns = turns{ping: c.ping, lost: c.ctx.Done(), charge: p.cfg.ChargeTime}
	c.queue = runQueue{Queue: overload.NewQueue(p.cfg.Clock.Now, queueFloor), ping: c.ping, lost: c.ctx.Done()}
	p.serve(c)
}

func refuse(w http.ResponseWriter, status int, code wire.Code, message string) {
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("Connection", "close") // the client must reconnect, which is rate-limited
	w.WriteHeader(status)
	_ = json.NewEncoder(w).Encode(failure{Code: code.Label(), Message: message})
}

// beginServing adds one goroutine to p.serving, for which Close waits. If the pool is closed, it adds nothing and
// returns false.
func (p *Pool) beginServing() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.ctx.Err() != nil {
		return false
	}
	p.serving.Add(1)
	return true
}

// serve reads an app's hello, adds the app to the pool, and handles its messages until the connection ends. It returns
// when all goroutines of the connection have ended.
func (p *Pool) serve(c *conn) {
	var running sync.WaitGroup
	defer running.Wait()
	appClosed := make(chan struct{})
	running.Go(func() {
		<-c.ctx.Done()
		c.closeWithCause(appClosed)
	})
	endAndDiscard := func(cause error) {
		c.end(cause)
		c.discardMessages()
		close(appClosed)
	}
	err := c.readHello()
	if err == nil {
		err = p.add(c)
	}
	if err != nil {
		endAndDiscard(err)
		c.log.Warn("an app was refused", "err", context.Cause(c.ctx))
		return
	}
	defer p.remove(c)
	c.log.Info("an app has connected", "types", slices.Sorted(maps.Keys(c.types)))
	running.Go(c.writeMessages)
	running.Go(func() { p.watch(c) })
	running.Go(func() { p.offerRooms(c) })
	running.Go(func() { endAndDiscard(c.readMessages()) })
	<-c.ctx.Done()
	if c.leaving.Load() || p.ctx.Err() != nil {
		c.log.Info("an app has left")
	} else {
		c.process.noteBreak()
		c.log.Warn("an app was lost", "err", context.Cause(c.ctx))
	}
}

// add adds an app to the pool. It fails with TOO_MANY if the apps of this node, or the apps with the same token, would
// then serve too many session types.
func (p *Pool) add(c *conn) error {
	var index uint64
	p.cfg.View(func(st *state.Reader) { index = st.Index() })
	p.mu.Lock()
	defer p.mu.Unlock()
	conns := append(slices.Clip(p.conns), c)
	ofToken := prefixesOf(conns, func(other *conn) bool { return bytes.Equal(other.tokenHash, c.tokenHash) })
	if len(ofToken) > tokenPrefixesMax || len(prefixesOf(conns, func(*conn) bool { return true })) > wire.AppPrefixesMax {
		return wire.Errorf(
			wire.Code_TOO_MANY,
			"the apps of one token serve at most %d session types, and all apps %d",
			tokenPrefixesMax,
			wire.AppPrefixesMax,
		)
	}
	c.process = p.processes.greet(c, p.conns)
	p.connectedAt.Store(max(index, p.connectedAt.Load()))
	p.conns = conns
	p.noteChange()
	return nil
}

func (p *Pool) remove(c *conn) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.conns = slices.DeleteFunc(slices.Clone(p.conns), func(other *conn) bool { return other == c })
	p.noteChange()
}

// describeCluster returns the message "nodes", which tells an app to which nodes it must connect. The message also has
// the cluster's id and its highest epoch. A cluster that was restored from a backup accepts the same tokens as the
// original, but has higher epochs, so an app that reaches both clusters can choose the restored cluster.
func (p *Pool) describeCluster(nodes []Node) notice {
	n := notice{Type: "nodes", Self: p.cfg.Self, Nodes: nodes}
	p.cfg.View(func(st *state.Reader) {
		n.Cluster = hex.EncodeToString(st.Cluster().GetClusterId())
		n.Epoch = st.Epochs()
	})
	return n
}

// watch sends an app the list of nodes after each change, and ends the connection when the app is
// unresponsive or its token is no longer valid.
func (p *Pool) watch(c *conn) {
	var sent []Node
	for first := true; p.checkToken(c); first = false {
		if nodes := p.cfg.Nodes(); first || !slices.Equal(nodes, sent) {
			select {
			case c.out <- encodeNotice(p.describeCluster(nodes)):
				sent = nodes
			default: // the app is behind; blocking would also stop the pings
			}
		}
		if env.Sleep(c.ctx, p.cfg.Clock, pingEvery) != nil {
			return
		}
		c.checkPulse()
	}
}

// checkToken reports whether an app's token is still valid. If not, it ends the connection.
func (p *Pool) checkToken(c *conn) bool {
	if p.findToken(c.tokenHash) != nil {
		return true
	}
	c.end(wire.Errorf(wire.Code_REVOKED, "the app's token was revoked or has expired"))
	return false
}

// receive waits for the app's next message in an exchange, and fails like exchange.receive. In addition it checks the
// app's token: if the token was revoked or has expired, receive drops the message and returns errAppLost (P7).
func (p *Pool) receive(ctx context.Context, x *exchange, l limits) (*message, error) {
	m, err := x.receive(ctx, l)
	if err == nil && !p.checkToken(x.conn) {
		return nil, errAppLost
	}
	return m, err
}

// choice is the app that was chosen for a request, with the options and the kind of the app's handler for that request.
type choice struct {
	conn    *conn
	handler handlerSpec
	kind    string
	version uint32 // the state version that the app has declared for the session's type
}

var errNoHandler = errors.New("no app has the handler")

// choose returns the app that should run a handler of the session. It reads the session's state version from the local
// replica, which may lag, and calls chooseAt.
func (p *Pool) choose(session, kind, name string) (choice, error) {
	return p.chooseAt(session, p.versionInReplica(session), kind, name)
}

// chooseAt returns the app that should run the handler of the given kind and name. The parameter stored is the
// session's state version; only apps with a suitable version are considered (see servingVersion).
//
// The app that hosts the session's room is preferred. If the request is to host the room, the target of a handover is
// preferred, and an app that is short of memory comes last. Otherwise rendezvous hashing decides (Thaler and
// Ravishankar, 1996), so a session stays with the app that has cached its state for as long as the set of apps is
// unchanged.
//
// The error is errNoHandler if apps serve the session but none has the handler. It is NO_APP if no app serves the
// session, or if the apps that have the handler do not answer pings or have an unsuitable version.
func (p *Pool) chooseAt(session string, stored uint32, kind, name string) (best choice, err error) {
	typ, _ := typeOf(session)
	serving := p.servingVersion(session, stored)
	// If apps of other state versions have the handler, other becomes the highest of those versions, for the error.
	other := serving
	hash, highest, isSilent := xxhash.Sum64String(session), uint64(0), false
	for _, c := range p.connections() {
		t := c.typeServing(typ, session)
		hosts := t != nil && t.Room && kind != kindRoom && kind != kindTask && c.hosts(session)
		takesRequest := hosts || !c.leaving.Load()
		if t == nil || !takesRequest || c.ctx.Err() != nil {
			continue
		}
		h, found, ok := t.find(kind, name)
		if t.StateVersion != serving {
			if ok && (other == serving || t.StateVersion > other) {
				other = t.StateVersion
			}
			continue
		}
		hi, lo := bits.Mul64(hash^c.seed, 0x9e3779b97f4a7c15) // mixes the bits, so that each pair has its own weight
		weight := hi ^ lo
		if hosts {
			weight = math.MaxUint64
		} else if kind == kindRoom && c.isFull() {
			weight = 0
		} else if kind == kindRoom && c == p.hostings.nextHostOf(session) {
			weight = math.MaxUint64
		}
		if !ok {
			err = errNoHandler
		} else if c.pulse.isSilent() {
			isSilent = true
		} else if weight >= highest {
			best, highest = choice{c, h, found, serving}, weight
		}
	}
	switch {
	case best.conn != nil && p.checkToken(best.conn):
		return best, nil
	case best.conn != nil: // checkToken has ended that connection, so the next choice skips it
		return p.chooseAt(session, stored, kind, name)
	case other > serving && !isSilent:
		err = otherVersionError(session, name, serving, other)
	case other < serving && !isSilent && err == nil:
		p.tooNew.Add(session)
		err = otherVersionError(session, name, serving, other)
	case isSilent:
		err = wire.Errorf(
			wire.Code_NO_APP,
			"the apps that serve the session type %q do not respond to node %s: see their logs",
			typ,
			p.cfg.Self,
		)
	case err == nil:
		err = wire.Errorf(
			wire.Code_NO_APP,
			"no app that serves the session type %q is connected to node %s: check the id and the prefix of the app's token, and start the app",
			typ,
			p.cfg.Self,
		)
	}
	return choice{}, err
}

// recordPostponed counts an attempt that found no app, and logs it at intervals.
func (p *Pool) recordPostponed(session, name string, why error) {
	p.postponed.Add(1)
	p.postponedFor.Add(session)
	last, now := p.warned.Load(), time.Now().UnixNano()
	if now-last >= int64(warnEvery) && p.warned.CompareAndSwap(last, now) {
		p.cfg.Log.Warn("requests wait for an app", "session", session, "handler", name, "why", why)
	}
}
