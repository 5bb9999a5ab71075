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

	"github.com/baton-cluster/baton/internal/wire"
)

// conn is one client.
type conn struct {
	s  *Server
	id int64
	net.Conn

	in    parser
	wave  wave
	wake  chan struct{}
	open  atomic.Int32 // tasks of the wave without an answer
	late  *time.Timer  // since when answers are overdue
	lost  bool         // the cluster did not answer in time
	held  int          // bytes of large commands, as the server counts them
	since time.Time    // when it connected

	authenticated bool
	prefix        string // that the user's keys must have
	resp3         bool
	multi         []*task       // nil: no MULTI is open
	watched       []*wire.KeyOp // what the next transaction expects of keys; see watch
	queuedBytes   int           // of multi
	spoilt        bool          // a command after MULTI was refused

	// What CLIENT LIST shows of the client. self guards it where others read it.
	self                  sync.Mutex
	db                    database
	name, library, libVer string

	// mu keeps replies and pushes apart.
	mu      sync.Mutex
	out     writer
	busy    bool // replies are owed, or it transacts
	closing bool
	notify  atomic.Bool // it asked for notifications of maintenance
	noAddr  bool        // and wants no address with it
	sub     *subscriber // nil: it has never subscribed
	moved   int64
	writeBy time.Time // the deadline of writes
}

// serve runs until the client leaves or errs.
func (c *conn) serve() {
	defer c.s.leave(c)
	defer func() {
		if p := recover(); p != nil {
			c.s.cfg.Log.Error("a command of the Redis port panicked", "client", c.RemoteAddr(), "panic", p, "stack", string(debug.Stack()))
		}
	}()
	read := make([]byte, readBytes)
	for {
		if !c.authenticated {
			_ = c.SetReadDeadline(c.since.Add(strangerTime))
		}
		n, err := c.wait(read)
		if n > 0 && !c.take(read[:n]) || err != nil {
			return
		}
	}
}

// wait returns the next input. At the end of a drain it returns an error at a moment
// without a command.
func (c *conn) wait(read []byte) (n int, err error) {
	for quiet := false; ; quiet = true {
		if idle := c.s.quiet(); idle > 0 {
			if quiet { // input may have come at the same time as the deadline
				idle = quietTimeMin
			}
			_ = c.SetReadDeadline(time.Now().Add(idle))
		}
		n, err = c.Read(read)
		if n > 0 || !errors.Is(err, os.ErrDeadlineExceeded) || c.s.quiet() == 0 || quiet && !c.transacts() {
			return n, err
		}
	}
}

const (
	readBytes = 16 << 10
	// strangerTime is how long a client may take to authenticate.
	strangerTime = 30 * time.Second
)

// take handles input. It reports false if the connection is over.
func (c *conn) take(b []byte) bool {
	c.mu.Lock()
	if c.closing {
		c.mu.Unlock()
		return false
	}
	c.busy = true
	c.mu.Unlock()
	c.in.trusted = c.authenticated
	c.in.feed(b)
	if !c.hold() {
		c.refuse("OOM too many large commands at once: try again")
		return false
	}
	for {
		args, ok, err := c.in.next()
		if err != nil {
			c.flush()
			c.refuse(err.Error())
			return false
		}
		if !ok {
			break
		}
		if len(args) == 0 {
			continue
		}
		if c.get(args) {
			continue
		}
		t := c.s.task(c, args)
		t.resp3, t.prefix, t.db = c.resp3, c.prefix, c.db
		if c.wave.join(t) {
			continue
		}
		if !c.wave.admits(t) && !c.flush() {
			return false
		}
		c.wave.tasks = append(c.wave.tasks, t)
		c.in.trusted = c.authenticated
		if t.after != nil && !c.flush() {
			return false
		}
	}
	return c.flush() && c.rest()
}

// get answers a GET from memory. Most commands of session stores are GETs, and a task costs more
// than the answer. It reports false if the command needs one.
func (c *conn) get(args [][]byte) bool {
	if len(args) != 2 || !bytes.EqualFold(args[0], []byte("get")) || !c.authenticated || c.multi != nil ||
		len(c.wave.tasks) > 0 || c.sub.only(c.resp3) || !bytes.HasPrefix(args[1], []byte(c.prefix)) {
		return false
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.out.b) > sendBytes {
		return false // flush sends it
	}
	value, ok := c.s.cfg.Backend.Get(c.db.name(args[1]))
	if ok {
		c.out.text(value)
	}
	return ok
}

// hold counts the connection's buffer against what all may take for large commands.
func (c *conn) hold() bool {
	now := 0
	if n := cap(c.in.buf); n > bufferKeepBytes {
		now = n
	}
	if now == c.held {
		return true
	}
	total := c.s.held.Add(int64(now - c.held))
	grown := now > c.held
	c.held = now
	return !grown || total <= c.s.cfg.LargeBytesMax
}

// refuse sends a last error.
func (c *conn) refuse(text string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.out.err(text)
	c.send()
}

// flush runs the wave and sends its replies. It reports false if the connection is
// over: an answer that is not certain is none.
func (c *conn) flush() bool {
	tasks := c.wave.tasks
	if len(tasks) == 0 {
		return true
	}
	if tasks[0].run == nil {
		c.execute(tasks)
	}
	c.in.trim() // before the replies: idle clients leave the room to others
	c.hold()
	c.mu.Lock()
	defer c.mu.Unlock()
	good, sent := true, 0
	for _, t := range tasks {
		c.out.resp3 = t.resp3
		good = c.answer(t)
		if n := len(c.out.b); good && n > sendBytes {
			t.answer, sent = nil, sent+n
			good = c.send()
		}
		if !good {
			break
		}
	}
	next := c.wave.next(sent + len(c.out.b))
	good = c.send() && good
	for _, t := range tasks {
		if good && t.after != nil {
			t.after(c)
		}
	}
	clear(tasks)
	c.wave = next
	return good && !c.closing && !c.lost
}

// answer writes a task's reply. c.mu is held.
func (c *conn) answer(t *task) bool {
	if t.run != nil {
		t.err = t.run(c, &c.out)
	}
	if c.lost = c.lost || t.err == errLate; c.lost { // answers may come at this moment
		c.out.err(string(errNoMajority))
		return true
	}
	if t.run == nil && t.err == nil {
		t.reply(&c.out, t.replies())
	}
	if t.err == nil {
		return true
	}
	code := wire.CodeOf(t.err)
	if t.agent && code != wire.Code_SHUTTING_DOWN {
		c.out.err(agentError + code.Label())
		return true
	}
	why := errNoPerm
	switch code {
	case wire.Code_NOT_AUTHORISED:
	case wire.Code_FRAME_TOO_LARGE, wire.Code_BAD_REQUEST:
		why = errCommandSize
	default:
		c.s.cfg.Log.Debug("a command's outcome is unknown", "client", c.RemoteAddr(), "err", t.err)
		return false
	}
	c.out.err(string(why))
	for i := 1; t.joins && i < len(t.ops); i++ { // each was a command
		c.out.err(string(why))
	}
	return true
}

// execute starts the tasks and waits for their answers.
func (c *conn) execute(tasks []*task) {
	count := int32(0)
	for _, t := range tasks {
		if t.prefix != "" && !t.permitted() {
			t.err = wire.Errorf(wire.Code_NOT_AUTHORISED, "the user may not use these keys")
		} else if t.ops = t.db.place(t.ops); t.raw == nil && len(t.ops) > 0 && !t.writes() {
			t.answer = c.s.cfg.Backend.Read(t.ops)
		}
		if t.waits() {
			count++
		}
	}
	if count == 0 {
		return
	}
	c.open.Store(count)
	for _, t := range tasks {
		done := func(a *wire.KeyAnswer, err error) {
			t.answer, t.err = a, err
			if c.open.Add(-1) == 0 {
				c.wake <- struct{}{}
			}
		}
		switch {
		case !t.waits():
		case t.start != nil:
			t.start(done)
		case t.script != nil:
			t.script.start(done)
		case t.raw != nil:
			c.s.cfg.Backend.Write(t.raw, done)
		case t.writes():
			c.s.writer.write(t.ops, done)
		default:
			c.s.cfg.Backend.Query(&wire.KeyQuery{Ops: t.ops}, done)
		}
	}
	c.await(tasks[0].agent)
}

// await returns when all answers are there, or when the cluster is lost: then it has not
// answered for so long that the application's own client has given up. Agents wait by
// themselves.
func (c *conn) await(agent bool) {
	if agent {
		<-c.wake
		return
	}
	if c.late == nil {
		c.late = time.NewTimer(c.s.cfg.Patience)
	} else {
		c.late.Reset(c.s.cfg.Patience)
	}
	defer c.late.Stop()
	select {
	case <-c.wake:
	case <-c.late.C:
		c.lost = true
	}
}

// do runs one step of a command that takes several.
func (c *conn) do(ops []*wire.KeyOp) ([]*wire.KeyReply, error) {
	t := &task{ops: ops, prefix: c.wave.tasks[0].prefix, db: c.wave.tasks[0].db}
	if c.execute([]*task{t}); c.lost {
		return nil, errNoMajority
	}
	return t.replies(), t.err
}

// agentError begins an error that an agent reads; the code's label follows.
const agentError = "BATON "

// sendBytes is how much is written before it is sent, though more follows.
const sendBytes = 256 << 10

// writeTime is how long a client may take to read its replies: at least half of it, as a
// deadline serves several.
const writeTime = time.Minute

// send sends what is written. c.mu is held.
func (c *conn) send() bool {
	if len(c.out.b) == 0 {
		return true
	}
	if now := time.Now(); c.writeBy.Sub(now) < writeTime/2 {
		c.writeBy = now.Add(writeTime)
		_ = c.SetWriteDeadline(c.writeBy)
	}
	_, err := c.Write(c.out.b)
	if c.out.b = c.out.b[:0]; cap(c.out.b) > bufferKeepBytes {
		c.out.b = nil
	}
	return err == nil
}

// rest sends what get has written and notes that nothing is owed. It notifies the client of a
// drain that came meanwhile.
func (c *conn) rest() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.send() {
		return false
	}
	c.busy = c.transacts()
	if !c.busy {
		c.announce()
	}
	return !c.closing
}

// announce sends the client to another node, once for each drain. c.mu is held.
func (c *conn) announce() {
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
	c.out.moving(d.number, max(1, int(time.Until(d.until).Seconds())), addr)
	c.send()
}

// movesWell reports whether the client follows a MOVING notification without harm.
// node-redis up to 6.4 loses its subscriptions and its database by it.
func (c *conn) movesWell() bool {
	if c.library != "node-redis" {
		return true
	}
	major, rest, _ := strings.Cut(c.libVer, ".")
	minor, _, _ := strings.Cut(rest, ".")
	a, err := strconv.Atoi(major)
	b, _ := strconv.Atoi(minor)
	return err == nil && (a > 6 || a == 6 && b > 4)
}
