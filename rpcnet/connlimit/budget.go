package connlimit

import (
	"log/slog"
	"sync"
	"time"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
)

const (
	// patience is how long an unauthenticated client may take to log in before a newcomer of the same weight can displace it.
	patience = 2 * time.Second
	// sessionPatience is the same for a session without clients. It exceeds the time for which an owner waits for absent
	// members and streams, because each activation begins that wait again.
	sessionPatience = 2 * wire.StreamAbsenceMax
	// An address in the unauthenticated pool is light if it holds no more than one ordinary login needs. A user is light with a page
	// and about ten sessions. Light holders are not displaced for their weight.
	lightUnauthenticatedBytes = 128 << 10
	lightUserBytes            = 256 << 10
	// warnEvery is the least time between two warnings that a pool is full.
	warnEvery = time.Minute
)

// ErrNoSpace is the error for a client that a Budget has refused or evicted.
var ErrNoSpace = wire.Errorf(wire.Code_OVERLOADED, "this node holds as much for its clients as it may: retry, or use another node")

// Limits bounds one pool of a Budget.
type Limits struct {
	Bytes int // of memory; must be positive
	Files int // file descriptors; 0: no limit
}

// Config configures a Budget. All fields but Sessions are required.
type Config struct {
	// Unauthenticated bounds all that has not logged in, and Users all that has. Back ends and nodes are exempt.
	Unauthenticated, Users Limits
	// Sessions bounds the sessions that are active without a client; see AddSession.
	Sessions Limits
	Clock    env.Clock
	Log      *slog.Logger
}

// Budget bounds the sum of what the clients of a node hold. It is safe for concurrent use.
//
// Each connection, stream and request has a [Holding], whose size is an estimate of its memory, with its goroutines and
// buffers. A holding begins in the unauthenticated pool, and moves to the pool of users at its login. So
// unauthenticated clients never displace a client that has logged in.
//
// Refusing all newcomers to a full pool would let one client shut out the others. Always closing the oldest connection
// would fail in another way: when thousands of honest clients return at once, each would be closed before its login. So
// a holder that needs space gets it in this order:
//
//  1. The heaviest user, or else the heaviest address, loses its oldest holding, if it is not light and holds more than
//     twice as much as the holder.
//  2. Among unauthenticated clients, and among sessions, the oldest holding is displaced once it has had its patience, unless
//     its address holds less than half as much as the holder.
//  3. Otherwise the holder itself gives way.
type Budget struct {
	clock env.Clock

	mu                               sync.Mutex
	unauthenticated, users, sessions pool
}

// NewBudget returns an empty Budget.
func NewBudget(cfg Config) *Budget {
	b := &Budget{clock: cfg.Clock}
	b.unauthenticated = newPool(cfg.Unauthenticated, lightUnauthenticatedBytes, cfg.Log.With("pool", "unauthenticated"))
	b.unauthenticated.patience = patience
	b.users = newPool(cfg.Users, lightUserBytes, cfg.Log.With("pool", "users"))
	b.sessions = newPool(cfg.Sessions, lightUserBytes, cfg.Log.With("pool", "sessions"))
	b.sessions.patience = sessionPatience
	return b
}

// Conn describes a new connection.
type Conn struct {
	Address string // a result of AddressOf
	Bytes   int
	HasFile bool // it has a file descriptor of its own
	// Evict must end the connection. It is called at most once, on a goroutine of its own.
	Evict func()
}

// Add returns the holding of a new connection, which is unauthenticated. It reports false if there is no space. A nil
// Budget returns a nil Holding.
func (b *Budget) Add(c Conn) (h *Holding, ok bool) {
	if b == nil {
		return nil, true
	}
	h = &Holding{budget: b, hasFile: c.HasFile, evict: c.Evict}
	h.bytes.Store(int64(c.Bytes))
	b.mu.Lock()
	defer b.mu.Unlock()
	return h, h.moveTo(&b.unauthenticated, holder{address: c.Address}, b.unauthenticated.newcomerBytesMax())
}

// AddExempt returns a holding that is not counted, for a connection of another node. Its parts count from their logins.
func (b *Budget) AddExempt() *Holding { return &Holding{budget: b, evict: func() {}} }

// AddSession returns the holding of a session that is active without a client, or nil if there is no space. Such sessions
// have a pool of their own, so they neither displace connections nor starve behind them. The payer takes the place of
// the address in the rules of Budget. evict is as in Conn.
func (b *Budget) AddSession(payer wire.CallerKey, bytes int, evict func()) *Holding {
	who := holder{address: "user " + payer.Name}
	if payer.Kind == wire.CallerAddress {
		who.address = addressOfGrant([]byte(payer.Name))
	}
	h := &Holding{budget: b, evict: evict}
	h.bytes.Store(int64(bytes))
	b.mu.Lock()
	defer b.mu.Unlock()
	if !h.moveTo(&b.sessions, who, b.sessions.newcomerBytesMax()) {
		return nil
	}
	return h
}

// SetUserBytes changes the limit of the users' pool. If it holds more, its holders give way when the next one needs space.
func (b *Budget) SetUserBytes(bytes int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.users.limits.Bytes = bytes
}

// IsCrowded reports whether unauthenticated clients hold more than half of their pool.
func (b *Budget) IsCrowded() bool { return b.unauthenticated.isCrowded.Load() }

// AreSessionsCrowded reports whether sessions without clients hold more than half of their pool. b may be nil.
func (b *Budget) AreSessionsCrowded() bool { return b != nil && b.sessions.isCrowded.Load() }

// PoolStats describes one pool of a Budget.
type PoolStats struct {
	// Bytes is what the pool holds, and BytesMax its limit. If file descriptors are scarcer than memory, a connection with
	// a descriptor counts its share of the limit instead of its bytes.
	Bytes, BytesMax int
	// Shed counts the connections, streams and requests that were refused or ended for lack of space.
	Shed uint64
}

// Stats returns the present state of the pools of clients.
func (b *Budget) Stats() (unauthenticated, users PoolStats) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.unauthenticated.stats(), b.users.stats()
}

// SessionStats returns the present state of the pool of sessions without clients.
func (b *Budget) SessionStats() PoolStats {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.sessions.stats()
}
