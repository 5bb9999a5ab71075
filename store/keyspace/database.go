package keyspace

import (
	"strconv"
	"strings"

	"github.com/baton-cluster/baton/internal/wire"
)

// Databases is the number of Redis databases, among which a client chooses with SELECT. All of them share one Table:
// keys outside database 0 have a prefix with the database's number.
const Databases = 16

// Flags of COUNT and FLUSH; see wire.KeyOp.
const (
	CountAll      = 1
	FlushDatabase = 1
)

const markStart = "\x00db"

// QualifyKey returns the name that the key of a database has in the table.
func QualifyKey(db int, key []byte) []byte {
	if db == 0 {
		return key
	}
	return append(append(strconv.AppendInt([]byte(markStart), int64(db), 10), 0), key...)
}

// SplitQualifiedKey is the inverse of QualifyKey.
func SplitQualifiedKey(placed string) (db int, key string) {
	rest, marked := strings.CutPrefix(placed, markStart)
	if !marked {
		return 0, placed
	}
	digits, key, ok := strings.Cut(rest, "\x00")
	db, _ = strconv.Atoi(digits)
	if !ok || db < 1 || db >= Databases || digits != strconv.Itoa(db) {
		return 0, placed
	}
	return db, key
}

// census counts the keys of a database, and how many of them have a TTL.
type census struct{ keys, expiring int64 }

// updateCensus adds a row to its database's census, or removes it if sign is -1.
func (t *Table) updateCensus(r row, sign int64) {
	db, _ := SplitQualifiedKey(keyOf(r.rec))
	t.census[db].keys += sign
	if uint64At(r.rec, atExpires) != 0 {
		t.census[db].expiring += sign
	}
}

// runCount implements DBSIZE: it returns the number of keys in the operation's database. With the flag CountAll it
// returns instead the bytes that all keys count against the Redis budget, and two reply items for each database: its
// number of keys, and its number of keys with a TTL.
func (e *eval) runCount(op *wire.KeyOp) *wire.KeyReply {
	e.finishEdit()
	if op.GetFlags()&CountAll == 0 {
		next, ok := e.t.NextDeadline()
		countsExpiredKey := ok && e.now < next && next <= e.clock
		e.ended = e.ended || countsExpiredKey
		return numberReply(e.t.census[op.GetDatabase()%Databases].keys)
	}
	e.spendReply(2*Databases, 0)
	reply := numberReply(int64(e.t.used))
	for _, c := range e.t.census {
		reply.Items = append(reply.Items, numberReply(c.keys), numberReply(c.expiring))
	}
	return reply
}

func (e *eval) runFlush(op *wire.KeyOp) *wire.KeyReply {
	e.finishEdit()
	switch {
	case e.t.Len() == 0:
		return numberReply(0)
	case !e.write:
		return needsWriteReply()
	case op.GetFlags()&FlushDatabase == 0:
		e.spendWork(flushWork)
		e.spare += int64(e.t.used)
		e.t.removeAllKeys()
		e.flushed = true
		return numberReply(0)
	}
	e.spendWork(e.t.Len() * workKey)
	var rows []row
	e.t.rows.Scan(func(r row) bool {
		if db, _ := SplitQualifiedKey(keyOf(r.rec)); db == int(op.GetDatabase()) {
			rows = append(rows, r)
		}
		return true
	})
	for _, r := range rows {
		e.deleteRow(r)
	}
	return numberReply(0)
}

// flushWork is the CPU cost that FLUSHALL counts against the work limit, in units of about a nanosecond. It does not
// depend on the number of keys: the trees are replaced, and only the writers' deduplication records are hashed again.
const flushWork = writersMax * 100
