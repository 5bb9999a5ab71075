package redis

import (
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/baton-cluster/baton/internal/wire"
)

// scan is SCAN cursor [MATCH pattern] [COUNT n] [TYPE string].
func scan(_ *conn, a [][]byte) (*task, error) {
	op, kind, err := scanned(a[1:])
	if err != nil {
		return nil, err
	}
	page := func(w *writer, r *wire.KeyReply) {
		w.array(2)
		w.text(strconv.FormatInt(r.GetNumber(), 10))
		values(w, r)
	}
	if kind == "" {
		return ask(op, page)
	}
	return &task{run: func(c *conn, w *writer) error {
		r, err := c.do([]*wire.KeyOp{op})
		if err != nil {
			return err
		}
		r[0].Items, err = c.ofType(r[0].GetItems(), kind)
		w.result(r[0], page)
		return err
	}}, nil
}

// scanned parses cursor [MATCH pattern] [COUNT n] [TYPE kind].
func scanned(a [][]byte) (op *wire.KeyOp, kind string, err error) {
	cursor, err := strconv.ParseUint(string(a[0]), 10, 53)
	if err != nil {
		return nil, "", refusal("ERR invalid cursor")
	}
	op = &wire.KeyOp{Kind: wire.KeyOpKind_KEY_OP_KIND_SCAN, Number: int64(cursor), Flags: 10}
	if len(a)%2 == 0 {
		return nil, "", errSyntax
	}
	for i := 1; i < len(a); i += 2 {
		switch strings.ToLower(string(a[i])) {
		case "match":
			op.Args = a[i+1 : i+2]
		case "count":
			n, err := integer(a[i+1])
			if err != nil {
				return nil, "", err
			}
			if n < 1 {
				return nil, "", errSyntax
			}
			op.Flags = uint32(min(n, math.MaxInt32))
		case "type":
			kind = strings.ToLower(string(a[i+1]))
		default:
			return nil, "", errSyntax
		}
	}
	return op, kind, nil
}

// ofType returns those keys that hold a type.
func (c *conn) ofType(keys []*wire.KeyReply, kind string) ([]*wire.KeyReply, error) {
	var found []*wire.KeyReply
	for some := range slices.Chunk(keys, keysAtOnceMax) {
		ops := make([]*wire.KeyOp, len(some))
		for i, k := range some {
			ops[i] = &wire.KeyOp{Kind: wire.KeyOpKind_KEY_OP_KIND_TYPE, Key: k.GetValue()}
		}
		types, err := c.do(ops)
		if err != nil {
			return nil, err
		}
		for i, t := range types {
			if string(t.GetValue()) == kind {
				found = append(found, some[i])
			}
		}
	}
	return found, nil
}

// keys scans in pieces, so that it holds up nothing else.
func keys(_ *conn, a [][]byte) (*task, error) {
	return &task{run: func(c *conn, w *writer) error {
		op := &wire.KeyOp{Kind: wire.KeyOpKind_KEY_OP_KIND_SCAN, Args: a[1:2], Flags: math.MaxInt32}
		before, count := len(w.b), 0
		for {
			list, err := c.do([]*wire.KeyOp{op})
			if err != nil {
				return err
			}
			r := list[0]
			for _, k := range r.GetItems() {
				w.bulk(k.GetValue())
				count++
			}
			if r.GetNumber() == 0 {
				break
			}
			op = &wire.KeyOp{Kind: op.GetKind(), Args: op.GetArgs(), Flags: op.GetFlags(), Number: r.GetNumber()}
		}
		var head writer
		head.array(count)
		w.b = slices.Insert(w.b, before, head.b...)
		return nil
	}}, nil
}
