package keyspace

import (
	"strconv"
	"strings"

	"github.com/baton-cluster/baton/internal/wire"
)

// Databases is the number of databases, as in Redis. They share the table: keys outside database 0
// have a prefix with the database's number.
const Databases = 16

// Flags of COUNT and FLUSH; see wire.KeyOp.
const (
	CountAll      = 1
	FlushDatabase = 1
)

const markStart = "\x00db"

// Place returns the name that the key of a database has in the table.
func Place(db int, key []byte) []byte {
	if db == 0 {
		return key
	}
	return append(append(strconv.AppendInt([]byte(markStart), int64(db), 10), 0), key...)
}

// Split is the inverse of Place.
func Split(placed string) (db int, key string) {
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
	db, _ := Split(keyOf(r.rec))
	if t.census[db].keys += sign; uint64At(r.rec, atExpires) != 0 {
		t.census[db].expiring += sign
	}
}

// count returns the number of keys in a database. With CountAll it returns the bytes that all keys
// are charged, and two items for each database: its keys, and its keys with a TTL.
func (e *eval) count(op *wire.KeyOp) *wire.KeyReply {
	e.pack()
	if op.GetFlags()&CountAll == 0 {
		next, ok := e.t.NextDeadline()
		e.ended = e.ended || ok && e.now < next && next <= e.clock
		return number(e.t.census[op.GetDatabase()%Databases].keys)
	}
	e.spendReply(2*Databases, 0)
	reply := number(int64(e.t.used))
	for _, c := range e.t.census {
		reply.Items = append(reply.Items, number(c.keys), number(c.expiring))
	}
	return reply
}

func (e *eval) flush(op *wire.KeyOp) *wire.KeyReply {
	e.pack()
	switch {
	case e.t.Len() == 0:
		return number(0)
	case !e.write:
		return mustWrite()
	case op.GetFlags()&FlushDatabase == 0:
		e.spend(flushWork)
		e.room += int64(e.t.used)
		e.t.flush()
		e.flushed = true
		return number(0)
	}
	e.spend(e.t.Len() * workKey)
	var rows []row
	e.t.rows.Scan(func(r row) bool {
		if db, _ := Split(keyOf(r.rec)); db == int(op.GetDatabase()) {
			rows = append(rows, r)
		}
		return true
	})
	for _, r := range rows {
		e.delete(r)
	}
	return number(0)
}

// flushWork is the work of replacing the trees and hashing the writers.
const flushWork = writersMax * 100
