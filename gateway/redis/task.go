package redis

import (
	"bytes"
	"slices"

	"github.com/baton-cluster/baton/internal/wire"
)

// task is one command of a client, from its arrival to its reply.
type task struct {
	// ops run atomically. reply writes the client's reply from their results.
	ops   []*wire.KeyOp
	reply func(*writer, []*wire.KeyReply)
	// forward, if set, is a query or write that arrived from `baton agent`, the Redis proxy
	// that runs beside an application.
	forward *forwarded
	// run, if set, executes a command that takes several steps.
	run func(*conn, *writer) error
	// script, if set, is a Lua script to run on the keys that ops name.
	script *scriptCall
	// start, if set, produces the result instead of ops.
	start func(done func(*wire.KeyAnswer, error))
	// after runs once the reply is written. Later commands are parsed only then.
	after func(*conn)
	// alone is set if the task must not be batched with other commands.
	alone bool
	// transaction is set if the task is an EXEC.
	transaction bool
	// invalidate, if not nil, lists the keys that the client must drop from its cache (CLIENT
	// TRACKING).
	invalidate [][]byte

	size    int // bytes of the command and of other data that its reply needs
	held    int // bytes that conn.chargeTaskMemory has counted for this task
	resp3   bool
	user    *user
	replies []*wire.KeyReply
	err     error
}

// needsCluster reports whether the task needs an answer of the cluster before its reply.
func (t *task) needsCluster() bool {
	return t.err == nil && (len(t.ops) > 0 || t.forward != nil || t.script != nil || t.start != nil)
}

// anyOpWrites reports whether operations may change the key space, or must go through the log.
func anyOpWrites(ops []*wire.KeyOp) bool {
	return slices.ContainsFunc(ops, func(op *wire.KeyOp) bool { return op.GetKind() >= opSet || op.GetKind() == opExpect })
}

func isPublish(op *wire.KeyOp) bool { return op.GetKind() == opPublish }

var errNotPermitted error = wire.Errorf(wire.Code_NOT_AUTHORISED, "the user may not use these keys")

// mayRunOps reports whether all keys of ops have the user's prefix. A user with a prefix may not run
// operations on all keys, except a single SCAN whose pattern begins with the prefix; see
// scanWithinPrefix.
func (u *user) mayRunOps(ops []*wire.KeyOp) bool {
	foreign := func(name []byte) bool { return !bytes.HasPrefix(name, []byte(u.prefix)) }
	return u.prefix == "" || !slices.ContainsFunc(ops, func(op *wire.KeyOp) bool {
		if !affectsAllKeys(op) {
			return slices.ContainsFunc(keysOf(op), foreign)
		}
		return op.GetKind() != opScan || len(ops) > 1 || op.GetFlags() == 0 || op.GetDatabase() != 0 || len(op.GetKey()) > 0 ||
			len(op.GetArgs()) == 0 || foreign(op.GetArgs()[0])
	})
}

func affectsAllKeys(op *wire.KeyOp) bool {
	switch op.GetKind() {
	case opScan, wire.KeyOpKind_KEY_OP_KIND_COUNT, wire.KeyOpKind_KEY_OP_KIND_FLUSH:
		return true
	}
	return false
}

// keysOf returns the keys that an operation names. A channel counts as a key, for permission checks.
func keysOf(op *wire.KeyOp) [][]byte {
	switch {
	case op.GetKind() == wire.KeyOpKind_KEY_OP_KIND_RENAME && len(op.GetArgs()) > 0:
		return [][]byte{op.GetKey(), op.GetArgs()[0]}
	case op.GetKind() == opPublish:
		return [][]byte{bytes.TrimPrefix(op.GetKey(), []byte(shardMark))}
	}
	return [][]byte{op.GetKey()}
}

const (
	// opsBytesMax bounds the operations of a command or a transaction: they become one
	// entry of the log, which holds 4 MiB.
	opsBytesMax = 3 << 20
	// opBytes and argBytes are charged for each operation and argument besides its bytes.
	opBytes, argBytes = 32, 8
)

func opsBytes(ops []*wire.KeyOp) (n int) {
	for _, op := range ops {
		n += opBytes + len(op.GetKey()) + commandBytes(op.GetArgs())
	}
	return n
}

// checkSize refuses operations that the cluster would refuse, before they are sent there.
func checkSize(ops []*wire.KeyOp) error {
	for _, op := range ops {
		if len(op.GetKey()) > wire.KeyBytesMax {
			return errKeySize
		}
		if slices.ContainsFunc(op.GetArgs(), func(a []byte) bool { return len(a) > wire.ValueBytesMax }) {
			return errValueSize
		}
	}
	if len(ops) > wire.EntryCommandsMax || opsBytes(ops) > opsBytesMax {
		return errCommandSize
	}
	return nil
}
