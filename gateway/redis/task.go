package redis

import (
	"bytes"
	"slices"
	"sync/atomic"

	"github.com/baton-cluster/baton/internal/wire"
)

// task is one command of a client, from its arrival to its reply.
type task struct {
	// ops run all at one time. reply makes what the client reads of their answers.
	ops   []*wire.KeyOp
	reply func(*writer, []*wire.KeyReply)
	// raw is a write that has its number already, from an agent.
	raw *wire.KeyWrite
	// run, where set, is a command that takes several steps: it runs by itself.
	run func(*conn, *writer) error
	// script, where set, is run with the keys of ops.
	script *scriptCall
	// start, where set, brings the answer otherwise.
	start func(done func(*wire.KeyAnswer, error))
	// joins: the next task of this sort may become a part of this one.
	joins bool
	// after runs once the reply is written.
	after func(*conn)

	bytes  int          // of ops; see checkSize
	size   int          // of the command, and of what else its reply is made of
	held   atomic.Int64 // see conn.keep
	resp3  bool
	prefix string // that the user's keys have
	db     database
	agent  bool // an agent reads the reply
	answer *wire.KeyAnswer
	err    error
}

// writes reports whether the task may change the key space, or must go through the log.
func (t *task) writes() bool {
	for _, op := range t.ops {
		if op.GetKind() >= wire.KeyOpKind_KEY_OP_KIND_SET || op.GetKind() == wire.KeyOpKind_KEY_OP_KIND_EXPECT {
			return true
		}
	}
	return t.raw != nil || t.script != nil
}

// reads reports whether the task only reads keys, so that it may do so later, or again.
func (t *task) reads() bool { return len(t.ops) > 0 && !t.writes() }

// publishes reports whether the task is known to publish messages.
func (t *task) publishes() bool {
	return slices.ContainsFunc(t.ops, func(op *wire.KeyOp) bool { return op.GetKind() == opPublish })
}

// repliesLong reports whether the reply may be long, as that to most writes is not.
func (t *task) repliesLong() bool { return !t.writes() || t.script != nil }

// permitted reports whether all keys of the task have the prefix of its user. What concerns
// all keys is refused to a user with a prefix, but for lists of keys that begin with it.
func (t *task) permitted() bool {
	ops := t.ops
	if t.raw != nil {
		ops = t.raw.GetOps()
	}
	return !slices.ContainsFunc(ops, func(op *wire.KeyOp) bool {
		names := keysOf(op)
		if namesAll(op) {
			names = op.GetArgs() // the pattern, if it has one
			if op.GetKind() != wire.KeyOpKind_KEY_OP_KIND_SCAN || len(names) == 0 {
				return true
			}
		}
		return slices.ContainsFunc(names, func(name []byte) bool { return !bytes.HasPrefix(name, []byte(t.prefix)) })
	})
}

// place gives the task's keys the names that they have in the cluster, or refuses the task.
func (t *task) place() {
	if t.prefix != "" && !t.permitted() {
		t.err = wire.Errorf(wire.Code_NOT_AUTHORISED, "the user may not use these keys")
		return
	}
	t.ops = t.db.place(t.ops)
}

// replies returns the cluster's answers, with the names of keys that the client knows.
func (t *task) replies() []*wire.KeyReply {
	if t.agent {
		return t.answer.GetReplies()
	}
	return t.db.own(t.ops, t.answer.GetReplies())
}

// waits reports whether the task needs an answer that it does not have.
func (t *task) waits() bool {
	return t.answer == nil && t.err == nil && (len(t.ops) > 0 || t.raw != nil || t.script != nil || t.start != nil)
}

func namesAll(op *wire.KeyOp) bool {
	switch op.GetKind() {
	case wire.KeyOpKind_KEY_OP_KIND_SCAN, wire.KeyOpKind_KEY_OP_KIND_COUNT, wire.KeyOpKind_KEY_OP_KIND_FLUSH:
		return true
	}
	return false
}

// keysOf returns the keys that an operation names. A channel is none, but counts as one for the
// permissions of users.
func keysOf(op *wire.KeyOp) [][]byte {
	switch {
	case op.GetKind() == wire.KeyOpKind_KEY_OP_KIND_RENAME && len(op.GetArgs()) > 0:
		return [][]byte{op.GetKey(), op.GetArgs()[0]}
	case op.GetKind() == opPublish:
		return [][]byte{bytes.TrimPrefix(op.GetKey(), []byte(shardMark))}
	}
	return [][]byte{op.GetKey()}
}
