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
	since time.Time    // when it connected

	// held is the memory of the connection in bytes; see memory.go. input and output are parts of
	// it, and c.mu guards output. answers is what the last call of execute has brought.
	held, answers atomic.Int64
	input, output int
	awaits        atomic.Bool // it waits for the cluster

	authenticated bool
	prefix        string // that the user's keys must have
	resp3         bool
	multi         []*task       // nil: no MULTI is open
	watched       []*wire.KeyOp // what the next transaction expects of keys; see watch
	watchedBytes  int           // of watched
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

const errHeld = "OOM clients hold too much memory: try again"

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
	if !c.holdInput() {
		c.refuse(errHeld)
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
		if !c.keep(t, t.size) || !c.wave.admits(t) && !c.flush() {
			return false
		}
		c.wave.tasks = append(c.wave.tasks, t)
		c.in.trusted = c.authenticated
		if t.after != nil && !c.flush() {
			return false
		}
	}
	return c.flush() && c.holdInput() && c.rest()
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
	for _, t := range tasks {
		t.place()
	}
	c.execute(tasks)
	c.in.trim() // before the replies: idle clients leave the room to others
	good := c.holdInput()
	c.mu.Lock()
	defer c.mu.Unlock()
	sent := 0
	for i := 0; good && i < len(tasks); i++ {
		t := tasks[i]
		if !c.lost && t.waits() { // a read that there was no room for
			c.execute(tasks[i:min(i+readsAgainMax, len(tasks))])
		}
		c.out.resp3 = t.resp3
		if good = c.answer(t); !c.lost {
			t.answer = nil
		}
		c.release(t)
		if n := len(c.out.b); good && n > sendBytes {
			sent += n
			good = c.send()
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
	return good && !c.closing && !c.lost && !c.evicted()
}

// readsAgainMax is how many reads of a wave are asked for at one time after their answers were too
// large.
const readsAgainMax = 8

// answer writes a task's reply. c.mu is held.
func (c *conn) answer(t *task) bool {
	if t.run != nil {
		before := len(c.out.b)
		if t.err = t.run(c, &c.out); t.err != nil {
			c.out.b = c.out.b[:before]
		}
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
	if why, ok := t.err.(refusal); ok {
		c.out.err(string(why))
		return true
	}
	code := wire.CodeOf(t.err)
	if t.agent && code != wire.Code_SHUTTING_DOWN && t.err != error(errEvicted) {
		c.out.err(agentError + code.Label())
		return true
	}
	why := errNoPerm
	switch code {
	case wire.Code_NOT_AUTHORISED:
		if t.start != nil || t.publishes() && (t.joins || len(t.ops) == 1) {
			why = errNoChannel
		}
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

// execute starts the tasks that need an answer, and waits for them. Once there are enough answers,
// reads but the first are left without one.
func (c *conn) execute(tasks []*task) {
	c.answers.Store(0)
	c.open.Store(1)
	for i, t := range tasks {
		optional := i > 0 && t.reads()
		if !t.waits() || optional && c.enough(c.answers.Load()) {
			continue
		}
		if t.reads() {
			if a := c.s.cfg.Backend.Read(t.ops); a != nil {
				c.receive(t, a, nil, false)
				continue
			}
		}
		c.open.Add(1)
		c.start(t, func(a *wire.KeyAnswer, err error) {
			c.receive(t, a, err, optional)
			if c.open.Add(-1) == 0 {
				c.wake <- struct{}{}
			}
		})
	}
	if c.open.Add(-1) > 0 {
		c.await(tasks[0].agent)
	}
}

func (c *conn) start(t *task, done func(*wire.KeyAnswer, error)) {
	switch {
	case t.start != nil:
		t.start(done)
	case t.script != nil:
		t.script.keep = func(n int) bool { return c.keep(t, n) }
		t.script.start(done)
	case t.raw != nil:
		c.s.cfg.Backend.Write(t.raw, done)
	case t.writes():
		c.s.writer.write(t.ops, done)
	default:
		c.s.cfg.Backend.Query(&wire.KeyQuery{Ops: t.ops}, done)
	}
}

// receive gives a task its answer, on any goroutine. It drops an optional one if there is no room.
func (c *conn) receive(t *task, a *wire.KeyAnswer, err error, optional bool) {
	if a == nil && err == nil {
		a = &wire.KeyAnswer{} // a task without either would be started again
	}
	n := repliesBytes(a.GetReplies())
	switch before := c.answers.Add(int64(n)) - int64(n); {
	case err == nil && optional && c.enough(before):
	case c.keep(t, n):
		t.answer, t.err = a, err
	default:
		t.err = errEvicted
	}
}

// await returns when all answers are there, or when the cluster is lost: then it has not
// answered for so long that the application's own client has given up. Agents wait by
// themselves.
func (c *conn) await(agent bool) {
	c.awaits.Store(true)
	defer c.awaits.Store(false)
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

// stepsBytesMax bounds the reply to a command that takes several steps.
const stepsBytesMax = 128 << 20

// do runs one step of a command that takes several. The command keeps what it needs of earlier
// steps in its reply. c.mu is held.
func (c *conn) do(ops []*wire.KeyOp) ([]*wire.KeyReply, error) {
	switch {
	case len(c.out.b) > stepsBytesMax:
		return nil, refusal("ERR the reply is too large: use SCAN, and ask for fewer keys at a time")
	case !c.holdOutput():
		return nil, errEvicted
	}
	t := &task{ops: ops, prefix: c.wave.tasks[0].prefix, db: c.wave.tasks[0].db}
	defer c.release(t)
	t.place()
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

// sendText writes a text that many connections share, and sends all but its end. It goes in pieces, so
// that there is no copy of it for each connection. c.mu is held.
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
