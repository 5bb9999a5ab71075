package redis

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/keyspace"
)

// transaction is the state of a connection between WATCH or MULTI and EXEC.
type transaction struct {
	watched      []*wire.KeyOp // the conditions of the next EXEC
	watchedBytes int

	open        bool // after MULTI
	queued      []queuedCommand
	queuedBytes int
	spoilt      bool // a command could not be queued
}

// queuedCommand is a command between MULTI and EXEC. As in Redis, it is parsed
// only at EXEC: until then it has no effect, and a bad argument fails only this
// command.
type queuedCommand struct {
	*command
	args [][]byte
}

// isWatchingOrOpen reports whether the client has sent WATCH or MULTI, whose state a reconnect
// would lose.
func (tx *transaction) isWatchingOrOpen() bool { return tx.open || tx.watched != nil }

// transactionCommands run at once after MULTI, and unqueuedCommands are refused there.
var (
	transactionCommands = []string{"multi", "exec", "discard", "watch", "quit"}
	unqueuedCommands    = []string{
		"hello", "auth", "subscribe", "psubscribe", "ssubscribe", "unsubscribe", "punsubscribe", "sunsubscribe", "pubsub",
		"baton.query", "baton.write", "baton.follow",
	}
)

// queuedMax bounds the commands of a transaction: they become one entry of the log.
const queuedMax = 1024

func (tx *transaction) enqueue(cmd *command, args [][]byte) error {
	size := commandBytes(args)
	switch {
	case slices.Contains(unqueuedCommands, cmd.name):
		return unsupported{"command:" + cmd.name, "ERR " + strings.ToUpper(cmd.name) + " is not allowed after MULTI"}
	case len(tx.queued) >= queuedMax || tx.queuedBytes+size > opsBytesMax:
		return unsupported{limitCommandSize, "ERR too many commands after MULTI"}
	}
	tx.queued, tx.queuedBytes = append(tx.queued, queuedCommand{cmd, args}), tx.queuedBytes+size
	return nil
}

// handleWatch handles WATCH key [key …]. The next transaction begins with the condition that the
// keys have not changed since the current revision.
func handleWatch(c *conn, a [][]byte) (*task, error) {
	switch {
	case c.tx.open:
		return nil, refusal("ERR WATCH inside MULTI is not allowed")
	case len(c.tx.watched)+len(a)-1 > queuedMax:
		return nil, unsupported{limitCommandSize, "ERR too many watched keys"}
	}
	t := &task{
		alone: true,           // the revision must follow all earlier writes
		after: func(*conn) {}, // so that the conditions are set before EXEC is parsed
	}
	for _, key := range a[1:] {
		t.ops = append(t.ops, &wire.KeyOp{Kind: wire.KeyOpKind_KEY_OP_KIND_WATCH, Key: key})
	}
	t.reply = func(w *writer, replies []*wire.KeyReply) {
		for i, r := range replies {
			c.tx.watched = append(c.tx.watched, keyspace.UnchangedCondition(t.ops[i].GetKey(), r))
		}
		c.tx.watchedBytes += t.size + len(replies)*keyReplyBytes
		w.writeOK()
	}
	return t, nil
}

func handleUnwatch(c *conn, _ [][]byte) (*task, error) {
	c.tx = transaction{}
	return okTask()
}

func handleMulti(c *conn, _ [][]byte) (*task, error) {
	if c.tx.open {
		return nil, refusal("ERR MULTI calls can not be nested")
	}
	c.tx.open = true
	return okTask()
}

func handleDiscard(c *conn, _ [][]byte) (*task, error) {
	if !c.tx.open {
		return nil, refusal("ERR DISCARD without MULTI")
	}
	return handleUnwatch(c, nil)
}

// handleExec returns one task for all queued commands, whose operations run atomically.
func handleExec(c *conn, _ [][]byte) (*task, error) {
	tx := c.tx
	if !tx.open {
		return nil, refusal("ERR EXEC without MULTI")
	}
	c.tx = (transaction{})
	if tx.spoilt {
		return nil, refusal("EXECABORT Transaction discarded because of previous errors.")
	}
	t, before, ran := &task{transaction: true, size: tx.queuedBytes + tx.watchedBytes}, c.settings, false
	queued := c.parseQueued(tx.queued, t)
	t.ops = keyspace.GuardedOps(tx.watched, t.ops)
	if t.err == nil {
		t.err = checkSize(t.ops)
	}
	if c.settings != before {
		t.after = func(c *conn) {
			if !ran || t.script != nil && t.script.aborted != nil {
				c.setSettings(before)
			}
		}
	}
	t.reply = func(w *writer, r []*wire.KeyReply) {
		if ran = keyspace.ConditionsHeld(r[:len(tx.watched)]); !ran {
			w.writeNullArray()
			return
		}
		r = r[len(tx.watched):]
		w.writeArrayHeader(len(queued))
		for _, q := range queued {
			q.reply(w, r[:len(q.ops)])
			r = r[len(q.ops):]
		}
	}
	if t.err == nil && slices.ContainsFunc(queued, func(q *task) bool { return q.script != nil }) {
		c.runTransactionOnDraft(t, tx.watched, queued)
	}
	return t, nil
}

func discardedBecause(why error) error {
	return fmt.Errorf("EXECABORT Transaction discarded because of: %w", why)
}

// transactionWorkMax bounds the gateway's own work for the commands of a transaction, such as
// compiling scripts, and transactionBytesMax their replies that need no answer of the cluster.
const (
	transactionWorkMax  = keyspace.WorkMax
	transactionBytesMax = 16 << 20
)

// parseQueued returns the tasks of a transaction's commands, and adds their operations to t.
func (c *conn) parseQueued(commands []queuedCommand, t *task) []*task {
	c.atomic = true
	defer func() { c.atomic = false }()
	queued := make([]*task, len(commands))
	for i, cmd := range commands {
		q, err := c.parseCommand(cmd.command, cmd.args)
		if err != nil {
			q = errorTask(err)
		}
		if errors.As(err, new(unsupported)) {
			q.err = err
		}
		queued[i], t.ops, t.size = q, append(t.ops, q.ops...), t.size+q.size-min(q.size, commandBytes(cmd.args))
		if c.tracking.caching {
			t.invalidate = append(t.invalidate, cachedKeys(cmd.command, cmd.args, q)...)
		}
		if t.err = q.err; t.err == nil &&
			(c.work > transactionWorkMax || t.size > transactionBytesMax || len(t.ops) > wire.EntryCommandsMax) {
			t.err = errCommandSize
		}
		if t.err != nil {
			break
		}
	}
	return queued
}

// runTransactionOnDraft makes the transaction t run on a keyspace.Draft, because the log cannot
// run scripts.
func (c *conn) runTransactionOnDraft(t *task, watched []*wire.KeyOp, queued []*task) {
	if slices.ContainsFunc(t.ops, affectsAllKeys) {
		t.err = unsupported{"command:exec", "ERR a command for all keys beside a script"}
		return
	}
	call := &scriptCall{user: c.user, resp3: c.resp3}
	for _, op := range t.ops {
		if !isPublish(op) {
			call.placed = append(call.placed, keysOf(op)...)
		}
	}
	reply := t.reply
	call.transaction = func(d *keyspace.Draft) (work int, err error) {
		replies := d.RunOps(watched)
		for _, q := range queued {
			switch {
			case !keyspace.ConditionsHeld(replies[:len(watched)]):
			case q.script == nil:
				replies = append(replies, d.RunOps(call.user.s.resolveDeadlines(q.ops))...)
			default:
				if work += q.script.runAttempt(d) + len(q.script.reply); work > transactionWorkMax {
					return work, errOverworked
				}
				if q.script.aborted != nil {
					return work, q.script.aborted
				}
				replies = append(replies, make([]*wire.KeyReply, len(q.ops))...) // placeholders: the command has a reply of its own
			}
		}
		if d.ExceededWorkLimit() {
			return work, errOverworked
		}
		w := &writer{resp3: call.resp3, onUnsupported: func(u unsupported) { err = u }}
		reply(w, replies)
		call.reply = w.b
		return work, err
	}
	t.script, t.reply = call, call.writeReply
}
