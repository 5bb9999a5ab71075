package redis

import (
	"bytes"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/keyspace"
)

// handleScan handles SCAN cursor [MATCH pattern] [COUNT n] [TYPE string].
func handleScan(_ *conn, a [][]byte) (*task, error) {
	op, err := parseScan(a[1:])
	if err != nil {
		return nil, err
	}
	return opTask(op, func(w *writer, r *wire.KeyReply) {
		w.writeArrayHeader(2)
		w.writeBulkString(strconv.FormatInt(r.GetNumber(), 10))
		writeValues(w, r)
	})
}

var errPatternSize = unsupported{limitPattern, "ERR a pattern has at most " + strconv.Itoa(keyspace.PatternBytesMax) + " bytes"}

// parseScan parses cursor [MATCH pattern] [COUNT n] [TYPE kind]. The arguments of the operation are
// the pattern and, if there is one, the type.
func parseScan(a [][]byte) (*wire.KeyOp, error) {
	cursor, err := strconv.ParseUint(string(a[0]), 10, 52)
	if err != nil {
		return nil, refusal("ERR invalid cursor")
	}
	op := &wire.KeyOp{Kind: opScan, Number: int64(cursor), Flags: 10, Args: [][]byte{[]byte("*")}}
	if len(a)%2 == 0 {
		return nil, unknownOptionError("hscan", a[len(a)-1], "novalues")
	}
	for i := 1; i < len(a); i += 2 {
		switch strings.ToLower(string(a[i])) {
		case "match":
			op.Args[0] = a[i+1]
			if len(a[i+1]) > keyspace.PatternBytesMax {
				return nil, errPatternSize
			}
		case "count":
			n, err := parseInteger(a[i+1])
			if err != nil {
				return nil, err
			}
			if n < 1 {
				return nil, errSyntax
			}
			op.Flags = uint32(min(n, math.MaxInt32))
		case "type":
			op.Args = append(op.Args[:1], bytes.ToLower(a[i+1]))
		default:
			return nil, errSyntax
		}
	}
	return op, nil
}

// ownPageMax bounds the keys that one SCAN returns to a user with a prefix.
const ownPageMax = 1024

// scanWithinPrefix answers a SCAN of a user with a prefix. It goes on in steps until the page is
// full or all keys are examined, so page and cursor depend on that user's keys alone.
func (u *user) scanWithinPrefix(r request) ([]*wire.KeyReply, error) {
	scan, page := r.ops[0], &wire.KeyReply{Number: r.ops[0].GetNumber()}
	for more := true; more; {
		step := copyOp(scan)
		step.Key, step.Number = []byte(u.prefix), page.GetNumber()
		step.Flags = min(scan.GetFlags(), ownPageMax) - uint32(len(page.GetItems()))
		r.ops = []*wire.KeyOp{step}
		replies, err := u.runRequest(r)
		if err != nil {
			return nil, err
		}
		got := replies[0]
		page.Code, page.Number, page.Items = got.GetCode(), got.GetNumber(), append(page.Items, got.GetItems()...)
		more = got.GetNone()
	}
	return []*wire.KeyReply{page}, nil
}

// scanAll calls fn with each page of a SCAN. c.mu is held.
func (c *conn) scanAll(op *wire.KeyOp, fn func(keys []*wire.KeyReply) error) error {
	for {
		replies, err := c.runStepOps([]*wire.KeyOp{op})
		if err == nil {
			err = fn(replies[0].GetItems())
		}
		if err != nil || replies[0].GetNumber() == 0 {
			return err
		}
		op = copyOp(op)
		op.Number = replies[0].GetNumber()
	}
}

// handleKeys handles KEYS. Outside a transaction it scans in steps, so that it does not stall other
// commands.
func handleKeys(c *conn, a [][]byte) (*task, error) {
	switch {
	case len(a[1]) > keyspace.PatternBytesMax:
		return nil, errPatternSize
	case c.atomic:
		return opTask(&wire.KeyOp{Kind: opScan, Args: a[1:2]}, writeValues)
	}
	return &task{run: func(c *conn, w *writer) error {
		before, count := len(w.b), 0
		err := c.scanAll(&wire.KeyOp{Kind: opScan, Args: a[1:2], Flags: math.MaxInt32}, func(keys []*wire.KeyReply) error {
			for _, k := range keys {
				w.writeBulk(k.GetValue())
			}
			count += len(keys)
			return nil
		})
		var head writer
		head.writeArrayHeader(count)
		w.b = slices.Insert(w.b, before, head.b...)
		return err
	}}, nil
}
