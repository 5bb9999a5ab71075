package redis

import (
	"errors"
	"slices"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
)

// The commands of a connection take effect in the order in which they were
// sent. Consecutive commands form a batch, which the cluster runs as one query
// or write; the next batch begins when the previous batch is answered. So a
// client that sends all of an application's requests over one connection does
// not wait for a separate commit for each.
const (
	// pendingMax bounds the commands that are parsed and not answered.
	pendingMax = 1024
	// batchOpsMax, batchBytesMax and batchWorkMax bound a batch of several commands. The work also
	// bounds their replies, which are in memory at one time, to 4 MiB.
	batchOpsMax   = 1024
	batchBytesMax = wire.EntryBytesMax / 2
	batchWorkMax  = 8_000_000
)

// runPendingCommands runs the pending commands and sends their replies. It reports false if the
// connection must close, as when a command's outcome is unknown.
func (c *conn) runPendingCommands() bool {
	tasks := c.pending
	if len(tasks) == 0 {
		return true
	}
	good := true
	for rest := tasks; good && len(rest) > 0; {
		batch := rest[:batchLength(rest[:min(len(rest), c.batchMax)])]
		if !c.lost && !c.executeBatch(batch) {
			c.batchMax = len(batch) / 2
			continue
		}
		c.batchMax, rest = min(2*c.batchMax, pendingMax), rest[len(batch):]
		c.in.releaseLargeBuffer() // free the input buffer first: the client may be slow to read the replies
		good = c.chargeInputMemory() && c.writeBatchReplies(batch)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	good = c.flushReplies() && good
	if last := tasks[len(tasks)-1]; good && !c.lost && last.after != nil {
		last.after(c)
	}
	clear(tasks)
	c.pending = tasks[:0]
	return good && !c.closing && !c.lost && !c.isEvicted()
}

// batchLength returns how many of the first tasks form a batch.
func batchLength(tasks []*task) int {
	first := tasks[0]
	if first.forward != nil && !first.alone {
		return countLeadingAgentTasks(tasks)
	}
	n, ops, bytes, work, scripts := 0, 0, 0, uint64(0), false
	for _, t := range tasks {
		alone := t.alone || t.run != nil || t.start != nil || t.forward != nil || slices.ContainsFunc(t.ops, affectsAllKeys)
		if len(t.ops) > 0 {
			ops, bytes, work = ops+len(t.ops), bytes+opsBytes(t.ops), work+transportWork(t.ops)
		}
		if n == 0 && alone {
			return 1
		}
		if n > 0 &&
			(alone || t.user != first.user || ops > batchOpsMax || bytes > batchBytesMax || work > narrowWindow && first.user.isPaced()) {
			break
		}
		n, scripts = n+1, scripts || t.script != nil
	}
	if scripts {
		return scriptBatchLength(tasks[:n])
	}
	return n
}

// scriptBatchLength shortens a batch with scripts. Its other commands run after all its scripts, in
// the same write. The reordering is invisible as long as they use other keys than the scripts, and
// no script follows a PUBLISH.
func scriptBatchLength(tasks []*task) int {
	byScript, published := map[string]bool{}, false
	for i, t := range tasks {
		if t.script != nil && published {
			return i
		}
		for _, op := range t.ops {
			published = published || isPublish(op)
			for _, key := range keysOf(op) {
				if was, named := byScript[string(key)]; named && was != (t.script != nil) {
					return i
				}
				byScript[string(key)] = t.script != nil
			}
		}
	}
	return len(tasks)
}

// executeBatch runs a batch and stores the results in its tasks. It reports false if the cluster
// refused several commands as a whole: none took effect, and they must run in smaller batches.
func (c *conn) executeBatch(batch []*task) bool {
	waiting := slices.DeleteFunc(slices.Clone(batch), func(t *task) bool { return !t.needsCluster() })
	if len(waiting) == 0 {
		return true
	}
	c.awaits.Store(true)
	defer c.awaits.Store(false)
	if waiting[0].forward != nil {
		c.runAgentTasks(waiting)
		return true
	}
	replies, err := c.runTasks(waiting)
	if err != nil && len(waiting) > 1 && canRetryInParts(err) {
		return false
	}
	for _, t := range waiting {
		if err == nil && t.script == nil {
			t.replies, replies = replies[:len(t.ops)], replies[len(t.ops):]
		}
		t.err = err
		if err == nil && !c.chargeTaskMemory(t, repliesBytes(t.replies)+t.script.replyBytes()) {
			t.replies, t.err = nil, errEvicted
		}
	}
	return true
}

// runTasks runs tasks, and returns the replies to the operations of the tasks that are not scripts.
func (c *conn) runTasks(tasks []*task) ([]*wire.KeyReply, error) {
	r := request{deadline: time.Now().Add(c.s.cfg.Patience)}
	if start := tasks[0].start; start != nil {
		result := make(chan outcome, 1)
		start(func(a *wire.KeyAnswer, err error) { result <- outcome{a, err} })
		_, err := awaitAnswer(result, r.deadline)
		return nil, err
	}
	var calls []*scriptCall
	for _, t := range tasks {
		if t.script != nil {
			calls = append(calls, t.script)
		} else {
			r.ops = append(r.ops, t.ops...)
		}
	}
	switch {
	case len(tasks) == 1:
	case c.s.held.Load() > c.s.cfg.HeldBytesMax/2:
		r.workMax = 2 * freeBytes
	case tasks[0].user.isPaced(): // the user is throttled: several short pauses total less than one pause after all the work
		r.workMax = heavyWork
	default:
		r.workMax = batchWorkMax
	}
	if len(calls) == 0 {
		return tasks[0].user.runRequest(r)
	}
	a, err := awaitAnswer(tasks[0].user.startScripts(calls, r), r.deadline)
	return a.GetReplies(), err
}

// writeBatchReplies writes the replies of a batch, and flushes them whenever they exceed sendBytes.
func (c *conn) writeBatchReplies(batch []*task) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, t := range batch {
		c.out.resp3 = t.resp3
		good := c.writeTaskReply(t)
		c.releaseTaskMemory(t)
		if !good || len(c.out.b) > sendBytes && !c.flushReplies() {
			return false
		}
	}
	return true
}

// writeTaskReply writes a task's reply. It reports false if the outcome is unknown. c.mu is held.
func (c *conn) writeTaskReply(t *task) bool {
	if t.run != nil && t.err == nil && !c.lost {
		before := len(c.out.b)
		if t.err = t.run(c, &c.out); t.err != nil {
			c.out.b = c.out.b[:before]
		}
	}
	c.lost = c.lost || t.err == errLate && t.forward == nil
	if c.lost || t.err != nil {
		c.s.failed.Add(1)
	}
	switch {
	case c.lost:
		c.out.writeError(string(errNoMajority))
	case t.err == nil:
		if t.run == nil {
			t.reply(&c.out, t.replies)
		}
		c.out.writeInvalidation(t.invalidate)
	default:
		why := t.errorReply()
		if why == nil {
			c.s.cfg.Log.Debug("a command's outcome is unknown", "client", c.RemoteAddr(), "err", t.err)
			return false
		}
		c.out.writeFailure(why)
	}
	return true
}

// errorReply returns the task's error reply, or nil if the outcome is unknown.
func (t *task) errorReply() error {
	code := wire.CodeOf(t.err)
	switch {
	case t.forward != nil && code != wire.Code_SHUTTING_DOWN && !errors.Is(t.err, errEvicted) && t.err != errLate && t.err != errOutage:
		return refusal(agentError + code.Label())
	case !canRetryInParts(t.err):
		return nil
	case code == wire.Code_NOT_AUTHORISED && (t.start != nil || len(t.ops) == 1 && isPublish(t.ops[0])):
		return errNoChannel
	case code == wire.Code_NOT_AUTHORISED:
		return errNoPerm
	}
	why := t.err
	if code == wire.Code_FRAME_TOO_LARGE || code == wire.Code_BAD_REQUEST {
		why = errCommandSize
	}
	if t.transaction {
		return discardedBecause(why)
	}
	return why
}

// stepsBytesMax bounds the reply to a command that takes several steps.
const stepsBytesMax = 128 << 20

// runStepOps runs one step of a multi-step command, which accumulates its results in the reply
// buffer. c.mu is held.
func (c *conn) runStepOps(ops []*wire.KeyOp) ([]*wire.KeyReply, error) {
	switch {
	case len(c.out.b) > stepsBytesMax:
		return nil, unsupported{limitReplySize, "ERR the reply is too large: use SCAN, and ask for fewer keys at a time"}
	case !c.chargeOutputMemory():
		return nil, errEvicted
	case !c.user.mayRunOps(ops):
		return nil, errNotPermitted
	}
	placed, err := c.db.translateKeys(ops)
	if err != nil {
		return nil, err
	}
	t := &task{ops: placed, user: c.user}
	defer c.releaseTaskMemory(t)
	c.executeBatch([]*task{t})
	return t.replies, t.err
}
