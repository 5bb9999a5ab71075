package redis

import (
	"github.com/baton-cluster/baton/internal/keyspace"
	"github.com/baton-cluster/baton/internal/wire"
)

func hget(_ *conn, a [][]byte) (*task, error) {
	return opTask(&wire.KeyOp{Kind: wire.KeyOpKind_KEY_OP_KIND_HGET, Key: a[1], Args: a[2:3]}, func(w *writer, r *wire.KeyReply) { value(w, r.GetItems()[0]) })
}

func hmget(_ *conn, a [][]byte) (*task, error) {
	return opTask(&wire.KeyOp{Kind: wire.KeyOpKind_KEY_OP_KIND_HGET, Key: a[1], Args: a[2:]}, values)
}

func values(w *writer, r *wire.KeyReply) {
	w.array(len(r.GetItems()))
	for _, item := range r.GetItems() {
		value(w, item)
	}
}

func hgetall(_ *conn, a [][]byte) (*task, error) {
	return opTask(&wire.KeyOp{Kind: wire.KeyOpKind_KEY_OP_KIND_HGETALL, Key: a[1]}, func(w *writer, r *wire.KeyReply) {
		w.pairs(len(r.GetItems()) / 2)
		for _, item := range r.GetItems() {
			w.bulk(item.GetValue())
		}
	})
}

// hlist returns the handler of HKEYS if from is 0, and of HVALS if from is 1.
func hlist(from int) func(*conn, [][]byte) (*task, error) {
	return func(_ *conn, a [][]byte) (*task, error) {
		return opTask(&wire.KeyOp{Kind: wire.KeyOpKind_KEY_OP_KIND_HGETALL, Key: a[1]}, func(w *writer, r *wire.KeyReply) {
			w.array(len(r.GetItems()) / 2)
			for i := from; i < len(r.GetItems()); i += 2 {
				w.bulk(r.GetItems()[i].GetValue())
			}
		})
	}
}

func hexists(_ *conn, a [][]byte) (*task, error) {
	return opTask(&wire.KeyOp{Kind: wire.KeyOpKind_KEY_OP_KIND_HGET, Key: a[1], Args: a[2:3]}, isMember)
}

func hincrby(_ *conn, a [][]byte) (*task, error) {
	by, err := parseInteger(a[3])
	if err != nil {
		return nil, err
	}
	op := &wire.KeyOp{Kind: wire.KeyOpKind_KEY_OP_KIND_HINCR, Key: a[1], Args: a[2:3], Number: by}
	return &task{ops: []*wire.KeyOp{op}, reply: func(w *writer, r []*wire.KeyReply) {
		if errorOf(r[0]) == errNotInteger {
			w.err("ERR hash value is not an integer")
			return
		}
		w.result(r[0], number)
	}}, nil
}

func hset(hmset bool) func(*conn, [][]byte) (*task, error) {
	return func(_ *conn, a [][]byte) (*task, error) {
		if len(a)%2 != 0 {
			return nil, wrongCount(a)
		}
		reply := number
		if hmset {
			reply = okOrNull
		}
		return opTask(&wire.KeyOp{Kind: wire.KeyOpKind_KEY_OP_KIND_HSET, Key: a[1], Args: a[2:]}, reply)
	}
}

func hsetnx(_ *conn, a [][]byte) (*task, error) {
	return opTask(&wire.KeyOp{Kind: wire.KeyOpKind_KEY_OP_KIND_HSET, Key: a[1], Args: a[2:], Flags: keyspace.SetAbsent}, number)
}

func hdel(_ *conn, a [][]byte) (*task, error) {
	return opTask(&wire.KeyOp{Kind: wire.KeyOpKind_KEY_OP_KIND_HDEL, Key: a[1], Args: a[2:]}, number)
}
