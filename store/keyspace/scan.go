package keyspace

import (
	"strings"

	"github.com/baton-cluster/baton/internal/wire"
)

const (
	// cursorShift is how many low bits of a key's hash a SCAN cursor omits. 52 bits remain,
	// because some clients hold the cursor in a floating-point number.
	cursorShift = 12
	// ScanWork is the CPU cost, in units of about a nanosecond, after which a SCAN ends its page and returns a cursor.
	ScanWork = 400_000
	// PatternBytesMax is the maximum length of a glob pattern.
	PatternBytesMax = 2 * wire.KeyBytesMax
)

// runScan returns the matching keys from the cursor on. The reply's number is the next cursor, or
// 0 at the end. A key that exists during the whole scan is returned once, because its position
// depends only on the key.
//
// Cursors and the lengths of pages reveal which other keys exist. So a scan with a prefix counts
// only the keys that it returns, and its cursor follows the last of them. If it has to stop
// earlier it sets None: that cursor must not reach the client.
func (e *eval) runScan(op *wire.KeyOp) *wire.KeyReply {
	e.finishEdit()
	s := newScanner(op)
	if len(s.pattern) > PatternBytesMax {
		return refusalReply(wire.Code_BAD_KEY)
	}
	reply, began := &wire.KeyReply{}, e.used
	examined, last := 0, uint64(0)
	e.t.rows.Ascend(row{hash: uint64(op.GetNumber()) << cursorShift, rec: emptyKey}, func(r row) bool {
		counted := examined
		if s.prefix != "" {
			counted = len(reply.GetItems())
		}
		// Keys with the same leading hash bits share a cursor, so they are returned in the same
		// page.
		hasNewCursor := r.hash>>cursorShift != last
		isPageFull := counted >= s.count || e.used-began >= ScanWork
		if s.count > 0 && hasNewCursor && isPageFull {
			reply.Number, reply.None = int64(last+1), s.prefix != "" && counted < s.count
			return false
		}
		last = r.hash >> cursorShift
		examined++
		if key, ok := s.matchRow(e, r); ok {
			reply.Items = append(reply.Items, e.valueReply(key))
		}
		return true
	})
	if s.prefix != "" && len(reply.GetItems()) >= s.count { // whether or not other keys follow
		reply.Number = int64(last+1) % (1 << (64 - cursorShift))
	}
	return reply
}

// scanner selects the keys that a SCAN returns.
type scanner struct {
	db, count             int
	prefix, pattern, kind string
}

func newScanner(op *wire.KeyOp) scanner {
	s := scanner{db: int(op.GetDatabase()), count: int(op.GetFlags()), prefix: string(op.GetKey()), pattern: "*"}
	if len(op.GetArgs()) > 0 {
		s.pattern = string(op.GetArgs()[0])
	}
	if len(op.GetArgs()) > 1 {
		s.kind = string(op.GetArgs()[1])
	}
	return s
}

// matchRow reports whether the scan selects a row: the key is in the scan's database, has not expired, and matches the
// prefix, type and pattern. It returns the key as the client knows it, without the database's prefix.
func (s *scanner) matchRow(e *eval, r row) (key string, ok bool) {
	e.spendWork(workKey)
	db, key := SplitQualifiedKey(keyOf(r.rec))
	expires := uint64At(r.rec, atExpires)
	hasExpired := expires != 0 && expires <= e.clock
	hasOtherType := s.kind != "" && s.kind != kindNames[r.rec[0]]
	if db != s.db || !strings.HasPrefix(key, s.prefix) || hasExpired || hasOtherType {
		return "", false
	}
	e.spendWork(MatchGlobWork(s.pattern, key))
	return key, MatchGlob(s.pattern, key)
}

// MatchGlobWork returns an upper bound for the CPU cost of MatchGlob with these arguments, in units of about a
// nanosecond. Only the part of a pattern after its first star is matched more than once.
func MatchGlobWork(pattern, s string) int {
	_, repeated, _ := strings.Cut(pattern, "*")
	return 2 * (len(pattern) + (len(repeated)+1)*len(s))
}

// emptyKey is a packed record whose key is empty. It sorts before all other rows with the same hash, so it serves as
// the start of a search by hash.
var emptyKey = string(make([]byte, atKey))

// MatchGlob reports whether s matches a Redis glob pattern: * ? [a-z] [^a], and \ to escape a
// character. It backtracks only to the last *, so it takes at most len(pattern) times len(s)
// steps.
func MatchGlob(pattern, s string) bool {
	p, i := 0, 0
	star, from := -1, 0
	for i < len(s) {
		if p < len(pattern) && pattern[p] == '*' {
			star, from = p, i
			p++
			continue
		}
		if n, ok := matchOne(pattern[p:], s[i]); ok {
			p += n
			i++
			continue
		}
		if star < 0 {
			return false
		}
		from++
		p, i = star+1, from
	}
	for p < len(pattern) && pattern[p] == '*' {
		p++
	}
	return p == len(pattern)
}

// matchOne reports whether the byte c matches the first element of a glob pattern: a literal, an escape, ? or a class
// such as [a-z]. n is the length of that element in the pattern.
func matchOne(pattern string, c byte) (n int, ok bool) {
	if pattern == "" {
		return 0, false
	}
	switch pattern[0] {
	case '?':
		return 1, true
	case '\\':
		if len(pattern) > 1 {
			return 2, pattern[1] == c
		}
	case '[':
		return matchClass(pattern, c)
	}
	return 1, pattern[0] == c
}

func matchClass(pattern string, c byte) (n int, ok bool) {
	n = 1
	not := n < len(pattern) && pattern[n] == '^'
	if not {
		n++
	}
	for ; n < len(pattern) && pattern[n] != ']'; n++ {
		if pattern[n] == '\\' && n+1 < len(pattern) {
			n++
			ok = ok || pattern[n] == c
			continue
		}
		lo, hi := pattern[n], pattern[n]
		if n+2 < len(pattern) && pattern[n+1] == '-' {
			hi = pattern[n+2]
			n += 2
		}
		ok = ok || min(lo, hi) <= c && c <= max(lo, hi)
	}
	return min(n+1, len(pattern)), ok != not
}
