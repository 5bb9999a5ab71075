package redis

import (
	"math"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/keyspace"
)

const (
	opLRange = wire.KeyOpKind_KEY_OP_KIND_LRANGE
	opLCut   = wire.KeyOpKind_KEY_OP_KIND_LCUT
)

// every selects all elements of a list or sorted set.
var every = keyspace.Range{Last: -1}

// parseIndexRange parses the first and last index of a range.
func parseIndexRange(first, last []byte) (r keyspace.Range, err error) {
	if r.First, err = parseInteger(first); err == nil {
		r.Last, err = parseInteger(last)
	}
	return r, err
}

// indexRange returns the range of count elements from index first. A negative count selects all the
// rest.
func indexRange(first, count int64) keyspace.Range {
	switch {
	case first < 0 || count == 0:
		return keyspace.Range{First: 1} // an empty range
	case count < 0 || count > math.MaxInt64-first:
		return keyspace.Range{First: first, Last: -1}
	}
	return keyspace.Range{First: first, Last: first + count - 1}
}

func pushHandler(flags uint32) func(*conn, [][]byte) (*task, error) {
	return func(_ *conn, a [][]byte) (*task, error) {
		return opTask(&wire.KeyOp{Kind: wire.KeyOpKind_KEY_OP_KIND_LPUSH, Key: a[1], Args: a[2:], Flags: flags}, writeNumber)
	}
}

// popHandler handles LPOP key [count], or RPOP from the end.
func popHandler(fromEnd bool) func(*conn, [][]byte) (*task, error) {
	return func(_ *conn, a [][]byte) (*task, error) {
		if len(a) > 3 {
			return nil, argumentCountError(a)
		}
		count, one, err := parseMemberCount(a)
		if err != nil {
			return nil, err
		}
		r := indexRange(0, int64(count))
		r.Reverse = fromEnd
		return opTask(r.Op(opLCut, a[1], 0), func(w *writer, r *wire.KeyReply) {
			switch {
			case one:
				writeFirstMember(w, r)
			case r.GetNone():
				w.writeNullArray()
			default:
				writeValues(w, r)
			}
		})
	}
}

func handleLRange(_ *conn, a [][]byte) (*task, error) {
	r, err := parseIndexRange(a[2], a[3])
	if err != nil {
		return nil, err
	}
	return opTask(r.Op(opLRange, a[1], 0), writeValues)
}

func handleLIndex(_ *conn, a [][]byte) (*task, error) {
	r, err := parseIndexRange(a[2], a[2])
	if err != nil {
		return nil, err
	}
	return opTask(r.Op(opLRange, a[1], 0), writeFirstMember)
}

func handleLTrim(_ *conn, a [][]byte) (*task, error) {
	r, err := parseIndexRange(a[2], a[3])
	if err != nil {
		return nil, err
	}
	return opTask(r.Op(opLCut, a[1], keyspace.RangeCount|keyspace.RangeKeep), func(w *writer, _ *wire.KeyReply) { w.writeOK() })
}

func handleLRem(_ *conn, a [][]byte) (*task, error) {
	n, err := parseInteger(a[2])
	if err != nil {
		return nil, err
	}
	if n == math.MinInt64 {
		return nil, refusal("ERR value is out of range")
	}
	return opTask(&wire.KeyOp{Kind: wire.KeyOpKind_KEY_OP_KIND_LREM, Key: a[1], Args: a[3:], Number: n}, writeNumber)
}
