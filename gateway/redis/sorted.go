package redis

import (
	"cmp"
	"encoding/binary"
	"errors"
	"math"
	"strconv"
	"strings"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/keyspace"
)

const (
	opZRange = wire.KeyOpKind_KEY_OP_KIND_ZRANGE
	opZCut   = wire.KeyOpKind_KEY_OP_KIND_ZCUT
	opZScore = wire.KeyOpKind_KEY_OP_KIND_ZSCORE
	opZAdd   = wire.KeyOpKind_KEY_OP_KIND_ZADD
)

// parseScore parses a score.
func parseScore(b []byte) (float64, error) {
	f, err := parseFloat(string(b))
	if err != nil {
		return 0, refusal("ERR value is not a valid float")
	}
	return f, nil
}

// scoreText formats the score in a reply's number field.
func scoreText(r *wire.KeyReply) string {
	return formatScore(math.Float64frombits(uint64(r.GetNumber())))
}

func writeScore(w *writer, r *wire.KeyReply) {
	if r.GetNone() {
		w.writeNull()
		return
	}
	w.writeDouble(scoreText(r))
}

func writeRank(w *writer, r *wire.KeyReply) {
	if r.GetNone() {
		w.writeNull()
		return
	}
	writeNumber(w, r)
}

// writeMembersWithScores writes members and scores: pairs, or in RESP2 a list of both.
func writeMembersWithScores(w *writer, r *wire.KeyReply) {
	if !w.resp3 {
		writeFlatScores(w, r)
		return
	}
	w.writeArrayHeader(len(r.GetItems()))
	for _, m := range r.GetItems() {
		w.writeArrayHeader(2)
		w.writeBulk(m.GetValue())
		writeScore(w, m)
	}
}

func writeFlatScores(w *writer, r *wire.KeyReply) {
	w.writeArrayHeader(2 * len(r.GetItems()))
	for _, m := range r.GetItems() {
		w.writeBulk(m.GetValue())
		w.writeBulkString(scoreText(m))
	}
}

// parseScoreRange parses the lowest and the highest score of a range.
func parseScoreRange(lowest, highest []byte) (keyspace.Range, error) {
	bound := func(b []byte, next uint64) ([]byte, error) {
		text, open := strings.CutPrefix(string(b), "(") // a leading ( excludes the score itself from the range
		f, err := parseFloat(cmp.Or(text, "0"))
		if err != nil && !errors.Is(err, strconv.ErrRange) {
			return nil, refusal("ERR min or max is not a float")
		}
		packed := keyspace.PackScore(f)
		if open {
			binary.BigEndian.PutUint64(packed, binary.BigEndian.Uint64(packed)+next)
		}
		return packed, nil
	}
	r, err := every, error(nil)
	if r.Min, err = bound(lowest, 1); err == nil {
		r.Max, err = bound(highest, math.MaxUint64) // adding MaxUint64 subtracts 1, for an exclusive bound
	}
	return r, err
}

var zaddFlags = map[string]uint32{
	"nx": keyspace.ScoreAbsent, "xx": keyspace.ScorePresent, "gt": keyspace.ScoreGreater, "lt": keyspace.ScoreLess,
	"ch": keyspace.ScoreChanged, "incr": keyspace.ScoreAdd,
}

// handleZAdd handles ZADD key [NX | XX] [GT | LT] [CH] [INCR] score member….
func handleZAdd(_ *conn, a [][]byte) (*task, error) {
	op := &wire.KeyOp{Kind: opZAdd, Key: a[1]}
	pairs := a[2:]
	for ; len(pairs) > 0; pairs = pairs[1:] {
		flag := zaddFlags[strings.ToLower(string(pairs[0]))]
		if flag == 0 {
			break
		}
		op.Flags |= flag
	}
	conditions := op.GetFlags() & (keyspace.ScoreAbsent | keyspace.ScoreGreater | keyspace.ScoreLess)
	switch {
	case len(pairs) == 0 || len(pairs)%2 != 0:
		return nil, errSyntax
	case op.GetFlags()&keyspace.ScoreAbsent != 0 && op.GetFlags()&keyspace.ScorePresent != 0:
		return nil, refusal("ERR XX and NX options at the same time are not compatible")
	case conditions&(conditions-1) != 0:
		return nil, refusal("ERR GT, LT, and/or NX options at the same time are not compatible")
	case op.GetFlags()&keyspace.ScoreAdd != 0 && len(pairs) > 2:
		return nil, refusal("ERR INCR option supports a single increment-element pair")
	}
	for i := 0; i < len(pairs); i += 2 {
		f, err := parseScore(pairs[i])
		if err != nil {
			return nil, err
		}
		if f == 0 && math.Signbit(f) && op.GetFlags()&keyspace.ScoreAdd != 0 {
			return nil, unsupported{"command:zadd", "ERR an increment of -0 is not supported"}
		}
		op.Args = append(op.Args, keyspace.PackScore(f), pairs[i+1])
	}
	if op.GetFlags()&keyspace.ScoreAdd != 0 {
		return opTask(op, writeScore)
	}
	return opTask(op, writeNumber)
}

func handleZIncrBy(c *conn, a [][]byte) (*task, error) {
	if _, err := parseScore(a[2]); err != nil {
		return nil, err
	}
	return handleZAdd(c, [][]byte{a[0], a[1], []byte("incr"), a[2], a[3]})
}

// zrangeHandler handles ZRANGE key from to [BYSCORE] [REV] [LIMIT offset count] [WITHSCORES], or
// one of the older commands, which have BYSCORE and REV in their names.
func zrangeHandler(byScore, reverse bool) func(*conn, [][]byte) (*task, error) {
	return func(_ *conn, a [][]byte) (*task, error) {
		byScore, reverse, named := byScore, reverse, byScore || reverse
		reply, limited, limit := writeValues, false, every
		for i := 4; i < len(a); i++ {
			switch option := strings.ToLower(string(a[i])); {
			case option == "withscores":
				reply = writeMembersWithScores
			case option == "limit" && i+2 < len(a):
				r, err := parseIndexRange(a[i+1], a[i+2])
				if err != nil {
					return nil, err
				}
				limited, limit = r.Last != -1, indexRange(r.First, r.Last)
				i += 2
			case option == "bylex" && !named:
				return nil, unsupported{"command:zrange", "ERR BYLEX is not supported"}
			case option == "byscore" && !named:
				byScore = true
			case option == "rev" && !named:
				reverse = true
			default:
				return nil, errSyntax
			}
		}
		var r keyspace.Range
		var err error
		switch {
		case byScore && reverse:
			r, err = parseScoreRange(a[3], a[2])
		case byScore:
			r, err = parseScoreRange(a[2], a[3])
		case limited:
			err = refusal("ERR syntax error, LIMIT is only supported in combination with either BYSCORE or BYLEX")
		default:
			r, err = parseIndexRange(a[2], a[3])
		}
		if err != nil {
			return nil, err
		}
		if byScore {
			r.First, r.Last = limit.First, limit.Last
		}
		r.Reverse = reverse
		return opTask(r.Op(opZRange, a[1], 0), reply)
	}
}

// rangeHandler returns the handler of a command whose operation takes a range and
// replies with a count.
func rangeHandler(kind wire.KeyOpKind, parse func(from, to []byte) (keyspace.Range, error)) func(*conn, [][]byte) (*task, error) {
	return func(_ *conn, a [][]byte) (*task, error) {
		r, err := parse(a[2], a[3])
		if err != nil {
			return nil, err
		}
		return opTask(r.Op(kind, a[1], keyspace.RangeCount), writeNumber)
	}
}

// zrankHandler handles ZRANK key member [WITHSCORE], or ZREVRANK.
func zrankHandler(flags uint32) func(*conn, [][]byte) (*task, error) {
	return func(_ *conn, a [][]byte) (*task, error) {
		op := &wire.KeyOp{Kind: wire.KeyOpKind_KEY_OP_KIND_ZRANK, Key: a[1], Args: a[2:3], Flags: flags}
		switch {
		case len(a) == 3:
			return opTask(op, writeRank)
		case len(a) > 4:
			return nil, argumentCountError(a)
		case !strings.EqualFold(string(a[3]), "withscore"):
			return nil, errSyntax
		}
		return &task{ops: []*wire.KeyOp{op, {Kind: opZScore, Key: a[1], Args: a[2:3]}}, reply: func(w *writer, r []*wire.KeyReply) {
			w.writeResultOrError(r[0], func(w *writer, place *wire.KeyReply) {
				if place.GetNone() {
					w.writeNullArray()
					return
				}
				w.writeArrayHeader(2)
				writeNumber(w, place)
				writeScore(w, r[1])
			})
		}}, nil
	}
}
