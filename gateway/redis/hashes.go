package redis

import (
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/keyspace"
)

func handleHGet(_ *conn, a [][]byte) (*task, error) {
	return opTask(
		&wire.KeyOp{Kind: wire.KeyOpKind_KEY_OP_KIND_HGET, Key: a[1], Args: a[2:3]},
		func(w *writer, r *wire.KeyReply) { writeValue(w, r.GetItems()[0]) },
	)
}

func handleHMGet(_ *conn, a [][]byte) (*task, error) {
	return opTask(&wire.KeyOp{Kind: wire.KeyOpKind_KEY_OP_KIND_HGET, Key: a[1], Args: a[2:]}, writeValues)
}

func writeValues(w *writer, r *wire.KeyReply) {
	w.writeArrayHeader(len(r.GetItems()))
	for _, item := range r.GetItems() {
		writeValue(w, item)
	}
}

func handleHGetAll(_ *conn, a [][]byte) (*task, error) {
	return opTask(&wire.KeyOp{Kind: wire.KeyOpKind_KEY_OP_KIND_HGETALL, Key: a[1]}, func(w *writer, r *wire.KeyReply) {
		w.writeMapHeader(len(r.GetItems()) / 2)
		for _, item := range r.GetItems() {
			w.writeBulk(item.GetValue())
		}
	})
}

// hkeysOrHvalsHandler returns the handler of HKEYS if from is 0, and of HVALS if from is 1.
func hkeysOrHvalsHandler(from int) func(*conn, [][]byte) (*task, error) {
	return func(_ *conn, a [][]byte) (*task, error) {
		return opTask(&wire.KeyOp{Kind: wire.KeyOpKind_KEY_OP_KIND_HGETALL, Key: a[1]}, func(w *writer, r *wire.KeyReply) {
			w.writeArrayHeader(len(r.GetItems()) / 2)
			for i := from; i < len(r.GetItems()); i += 2 {
				w.writeBulk(r.GetItems()[i].GetValue())
			}
		})
	}
}

func handleHExists(_ *conn, a [][]byte) (*task, error) {
	return opTask(&wire.KeyOp{Kind: wire.KeyOpKind_KEY_OP_KIND_HGET, Key: a[1], Args: a[2:3]}, writeIsMember)
}

func handleHIncrBy(_ *conn, a [][]byte) (*task, error) {
	by, err := parseInteger(a[3])
	if err != nil {
		return nil, err
	}
	op := &wire.KeyOp{Kind: wire.KeyOpKind_KEY_OP_KIND_HINCR, Key: a[1], Args: a[2:3], Number: by}
	return &task{ops: []*wire.KeyOp{op}, reply: func(w *writer, r []*wire.KeyReply) {
		if errorOf(r[0]) == errNotInteger {
			w.writeError("ERR hash value is not an integer")
			return
		}
		w.writeResultOrError(r[0], writeNumber)
	}}, nil
}

func hsetHandler(hmset bool) func(*conn, [][]byte) (*task, error) {
	return func(_ *conn, a [][]byte) (*task, error) {
		if len(a)%2 != 0 {
			return nil, argumentCountError(a)
		}
		reply := writeNumber
		if hmset {
			reply = writeOKOrNull
		}
		return opTask(&wire.KeyOp{Kind: wire.KeyOpKind_KEY_OP_KIND_HSET, Key: a[1], Args: a[2:]}, reply)
	}
}

func handleHSetNX(_ *conn, a [][]byte) (*task, error) {
	return opTask(&wire.KeyOp{Kind: wire.KeyOpKind_KEY_OP_KIND_HSET, Key: a[1], Args: a[2:], Flags: keyspace.SetAbsent}, writeNumber)
}

func handleHDel(_ *conn, a [][]byte) (*task, error) {
	return opTask(&wire.KeyOp{Kind: wire.KeyOpKind_KEY_OP_KIND_HDEL, Key: a[1], Args: a[2:]}, writeNumber)
}
