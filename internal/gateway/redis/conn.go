package redis

import (
	"bytes"
	"errors"
	"net"
	"os"
	"runtime/debug"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// conn is the connection of one client.
type conn struct {
	s  *Server
	id int64
	net.Conn

	in       parser
	pending  []*task   // parsed and not answered
	batchMax int       // most tasks in the next batch
	work     int       // work not yet charged to the user
	lost     bool      // the cluster did not answer in time
	since    time.Time // when it connected

	// held is the memory of the connection in bytes; see memory.go. input and output are parts of
	// it, and c.mu guards output.
	held          atomic.Int64
	input, output int
	awaits        atomic.Bool // set while waiting for the cluster

	// user is nil until the client has authenticated; other goroutines read it under s.mu.
	// credential is the current login, and subscribedAs the login of the last subscription. Both are
	// nil if Config.Login was not used.
	user                     *user
	credential, subscribedAs atomic.Pointer[credential]

	resp3    bool
	tx       transaction
	tracking tracking
	// atomic is set while the commands of a transaction or script are parsed: they cannot take
	// several steps.
	atomic bool

	// self guards settings against readers on other goroutines.
	self sync.Mutex
	settings

	// mu keeps replies and pushes from interleaving.
	mu      sync.Mutex
	out     writer
	busy    bool // replies are pending, or a transaction is open
	closing bool
	notify  atomic.Bool // the client requested maintenance notifications
	noAddr  bool        // the notifications must have no address
	sub     *subscriber // nil: it has never subscribed
	moved   int64
	writeBy time.Time // the deadline of writes
}

// settings are the client's properties that CLIENT LIST shows.
type settings struct {
	db                    database
	name, library, libVer string
}

// serve handles the connection until it closes or fails.
func (c *conn) serve() {
	defer c.s.leave(c)
	defer func() {
		if p := recover(); p != nil {
			c.s.cfg.Log.Error("a command of the Redis port panicked", "client", c.RemoteAddr(), "panic", p, "stack", string(debug.Stack()))
		}
	}()
	read := make([]byte, readBytes)
	for {
		if c.user == nil {
			_ = c.SetReadDeadline(c.since.Add(authTimeout))
		}
		n, err := c.wait(read)
		if n > 0 && !c.handleInput(read[:n]) || err != nil {
			return
		}
	}
}

// wait reads the next input. During a drain it returns an error once the connection is idle.
func (c *conn) wait(read []byte) (n int, err error) {
	for quiet := false; ; quiet = true {
		if idle := c.s.idleTimeout(); idle > 0 {
			if quiet { // input may have come at the same time as the deadline
				idle = quietTimeMin
			}
			_ = c.SetReadDeadline(time.Now().Add(idle))
		}
		n, err = c.Read(read)
		if n > 0 || !errors.Is(err, os.ErrDeadlineExceeded) || c.s.idleTimeout() == 0 || quiet && !c.tx.underWay() {
			return n, err
		}
	}
}

const (
	readBytes = 16 << 10
	// authTimeout is how long a client may take to authenticate.
	authTimeout = 30 * time.Second
)

const errHeld = "OOM clients hold too much memory: try again"

// handleInput runs the commands that b completes. It reports false if the connection must close.
func (c *conn) handleInput(b []byte) bool {
	c.mu.Lock()
	if c.closing {
		c.mu.Unlock()
		return false
	}
	c.busy = true
	c.mu.Unlock()
	c.in.trusted = c.user != nil
	c.in.feed(b)
	if !c.holdInput() {
		c.refuse(errHeld)
		return false
	}
	if c.work += workSyscalls + len(b)*workInputByte; c.user == nil && c.work > preAuthWorkMax {
		c.refuse(string(errNoAuth))
		return false
	}
	c.pay()
	for {
		args, ok, err := c.in.next()
		switch {
		case errors.Is(err, errHTTP):
			c.s.warnHTTP(c)
			return false
		case err != nil:
			c.flush()
			c.refuse(err.Error())
			return false
		case !ok:
			return c.flush() && c.holdInput() && c.finishInput()
		case len(args) > 0 && !c.handle(args):
			return false
		}
	}
}

// handle answers a command or appends it to c.pending. It reports false if the connection must
// close.
func (c *conn) handle(args [][]byte) bool {
	if c.work += workCommand + len(args)*workArgument; c.work > unpaidMax {
		c.pay()
	}
	if c.user != nil {
		c.user.commandCount.Add(1)
		c.s.commandCount.Add(1)
	}
	if c.get(args) {
		return true
	}
	c.work += workTask
	t := c.task(args)
	t.resp3, t.user = c.resp3, c.user
	c.in.trusted = c.user != nil
	if c.pending = append(c.pending, t); !c.keep(t, t.size) {
		return false
	}
	return t.after == nil && t.run == nil && len(c.pending) < pendingMax || c.flush()
}

const (
	workSyscalls  = 10_000 // reading input and sending its replies
	workTask      = 2000   // a command that does not take the fast path for GET
	workInputByte = 2
	workArgument  = 50
	// unpaidMax is the most work that a connection accumulates before its user is charged.
	unpaidMax = 100_000
	// preAuthWorkMax bounds the work for an unauthenticated client to a few hundred commands.
	preAuthWorkMax = 3_000_000
)

// pay charges the connection's work to its user, and waits if the user is ahead of its share.
func (c *conn) pay() {
	if c.user != nil {
		c.user.pay(&c.user.commands, c.work)
		c.work = 0
	}
}

// getBytesMax bounds the values that get returns. Larger values go through the user's gates.
const getBytesMax = 32 << 10

// get is the fast path for GET, the most common command of session stores: it replies from memory
// without a task. It reports false if the command needs a task.
func (c *conn) get(args [][]byte) bool {
	if len(args) != 2 || !bytes.EqualFold(args[0], []byte("get")) || c.user == nil || c.tx.open || c.tracking.caching ||
		len(c.pending) > 0 || c.sub.isRestricted(c.resp3) || !bytes.HasPrefix(args[1], []byte(c.user.prefix)) || c.db.isReserved(args[1]) {
		return false
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.out.b) > sendBytes {
		return false // the general path replies after the pending commands
	}
	value, ok := c.s.cfg.Backend.Get(c.db.name(args[1]))
	if !ok || len(value) > getBytesMax {
		return false
	}
	c.out.text(value)
	c.work += len(value)
	return true
}

// refuse sends an error before the connection is closed.
func (c *conn) refuse(text string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.out.err(text)
	c.send()
}

// sendBytes is the buffered size above which replies are sent although more follow.
const sendBytes = 256 << 10

// writeTime is the write timeout. A deadline is reused for several writes, so each write gets at
// least half of it.
const writeTime = time.Minute

// send flushes the buffered replies. c.mu is held.
func (c *conn) send() bool {
	if len(c.out.b) == 0 {
		return true
	}
	if !c.holdOutput() && c.output > 0 { // an evicted client gets only short replies, such as its last error
		return false
	}
	if now := time.Now(); c.writeBy.Sub(now) < writeTime/2 {
		c.writeBy = now.Add(writeTime)
		_ = c.SetWriteDeadline(c.writeBy)
	}
	_, err := c.Write(c.out.b)
	if c.out.b = c.out.b[:0]; cap(c.out.b) > bufferKeepBytes {
		c.out.b = nil
		c.holdOutput()
	}
	return err == nil
}

// sendText writes a string that many connections share, and flushes all but its last piece, so that
// no connection holds a whole copy. c.mu is held.
func (c *conn) sendText(text string) bool {
	const pieceBytes = bufferKeepBytes / 2
	c.out.head('$', int64(len(text)))
	for len(c.out.b)+len(text) > pieceBytes {
		n := max(pieceBytes-len(c.out.b), 0)
		c.out.b, text = append(c.out.b, text[:n]...), text[n:]
		if !c.send() {
			return false
		}
	}
	c.out.b = append(append(c.out.b, text...), '\r', '\n')
	return true
}

// finishInput flushes the replies of get, marks the connection idle unless a transaction is open,
// and announces a drain that began meanwhile.
func (c *conn) finishInput() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.send() {
		return false
	}
	c.busy = c.tx.underWay()
	if !c.busy {
		c.announceDrain()
	}
	return !c.closing
}

// announceDrain sends the client a MOVING notification, once per drain. c.mu is held.
func (c *conn) announceDrain() {
	d := c.s.draining.Load()
	if d == nil || !c.notify.Load() || c.busy || c.moved == d.number {
		return
	}
	c.moved = d.number
	addr := d.to
	if c.noAddr {
		addr = ""
	}
	c.out.resp3 = true
	c.out.writeMoving(d.number, max(1, int(time.Until(d.until).Seconds())), addr)
	c.send()
}

// supportsMoving reports whether the client handles a MOVING notification correctly. node-redis up
// to 6.4 loses its subscriptions and its selected database.
func (c *conn) supportsMoving() bool {
	if c.library != "node-redis" {
		return true
	}
	major, rest, _ := strings.Cut(c.libVer, ".")
	minor, _, _ := strings.Cut(rest, ".")
	a, err := strconv.Atoi(major)
	b, _ := strconv.Atoi(minor)
	return err == nil && (a > 6 || a == 6 && b > 4)
}
