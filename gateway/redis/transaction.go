package redis

import (
	"slices"

	"github.com/baton-cluster/baton/internal/keyspace"
	"github.com/baton-cluster/baton/internal/wire"
)

// watch is WATCH key [key …]. The next transaction begins with the records that the keys have
// now, as the write of a script does: it takes effect only if they are still the same.
func watch(c *conn, a [][]byte) (*task, error) {
	if c.multi != nil {
		return nil, refusal("ERR WATCH inside MULTI is not allowed")
	}
	return &task{
		ops: keyspace.Records(a[1:]),
		reply: func(w *writer, records []*wire.KeyReply) {
			for _, r := range records {
				if r.GetCode() != wire.Code_OK {
					w.result(r, value)
					return
				}
			}
			watched := &task{ops: append(c.watched, keyspace.Expect(a[1:], records)...)}
			if err := watched.checkSize(); err != nil {
				w.err(err.Error())
				return
			}
			c.watched, c.watchedBytes = watched.ops, watched.bytes
			w.ok()
		},
		after: func(*conn) {}, // so that the records are there before EXEC is parsed
	}, nil
}

// unwatch changes nothing after MULTI, as in Redis.
func unwatch(c *conn, _ [][]byte) (*task, error) {
	if c.multi == nil {
		c.watched, c.watchedBytes = nil, 0
	}
	return sayOK()
}

// transacts reports whether the client is within a transaction, which another connection could
// not go on with. It begins with WATCH.
func (c *conn) transacts() bool { return c.multi != nil || c.watched != nil }

// queuedMax bounds the commands of a transaction: they become one entry of the log.
const queuedMax = 1024

func multi(c *conn, _ [][]byte) (*task, error) {
	if c.multi != nil {
		return nil, refusal("ERR MULTI calls can not be nested")
	}
	c.multi, c.queuedBytes, c.spoilt = []*task{}, 0, false
	return sayOK()
}

func (c *conn) enqueue(t *task) *task {
	if t.run != nil || t.start != nil {
		c.spoilt = true
		return failed(refusal("ERR this command is not allowed after MULTI"))
	}
	t.db = c.db
	c.multi = append(c.multi, t)
	c.queuedBytes += max(t.bytes, t.size)
	queued, _ := say(func(w *writer) { w.simple("QUEUED") })
	return queued
}

func discard(c *conn, _ [][]byte) (*task, error) {
	if c.multi == nil {
		return nil, refusal("ERR DISCARD without MULTI")
	}
	c.multi, c.watched, c.watchedBytes = nil, nil, 0
	return sayOK()
}

// exec makes one task of all that were queued: their operations run at one place of
// the log.
func exec(c *conn, _ [][]byte) (*task, error) {
	queued, watched, size := c.multi, c.watched, c.queuedBytes+c.watchedBytes
	if queued != nil {
		c.multi, c.watched, c.watchedBytes = nil, nil, 0
	}
	switch {
	case queued == nil:
		return nil, refusal("ERR EXEC without MULTI")
	case c.spoilt:
		return nil, refusal("EXECABORT Transaction discarded because of previous errors.")
	}
	t := &task{ops: watched, size: size}
	for _, q := range queued {
		t.ops = append(t.ops, q.ops...)
	}
	t.reply = func(w *writer, r []*wire.KeyReply) {
		if outOfMemory(r) {
			w.err("EXECABORT Transaction discarded because of: " + errMemory)
			return
		}
		if n := len(r); n > 0 && n <= len(watched) && r[n-1].GetNone() { // a watched key has changed
			w.nullArray()
			return
		}
		r = r[len(watched):]
		w.array(len(queued))
		for _, q := range queued {
			q.reply(w, r[:len(q.ops)])
			r = r[len(q.ops):]
		}
	}
	if slices.ContainsFunc(queued, func(q *task) bool { return q.script != nil }) {
		return withScripts(c, t, watched, queued)
	}
	return t, nil
}

// withScripts makes the transaction t run on copies of its keys, as a script does: the log has no
// scripts.
func withScripts(c *conn, t *task, watched []*wire.KeyOp, queued []*task) (*task, error) {
	var keys [][]byte
	for _, op := range t.ops {
		if namesAll(op) {
			return nil, refusal("EXECABORT Transaction discarded because of: a command for all keys beside a script")
		}
		if op.GetKind() != opPublish {
			keys = append(keys, keysOf(op)...)
		}
	}
	db, resp3 := c.db, c.resp3
	call := &scriptCall{s: c.s, placed: db.names(keys)}
	call.lane = c.s.scripts.lane(call.placed)
	call.transaction = func(d *keyspace.Draft) {
		read := 0
		for _, key := range call.placed {
			read += d.Size(key)
		}
		if read > scriptBytesMax {
			call.fail("EXECABORT Transaction discarded because of: its values are too large")
			return
		}
		w := &writer{resp3: resp3}
		t.reply(w, inOrder(d, db.place(watched), queued))
		call.answer(w.b)
	}
	return &task{ops: t.ops, size: t.size, script: call, reply: func(w *writer, _ []*wire.KeyReply) { call.reply(w) }}, nil
}

// inOrder runs a transaction on a draft. It ends at a watched key that has changed. Commands take
// effect but have an error for a reply once the replies are too large, as in the cluster.
func inOrder(d *keyspace.Draft, watched []*wire.KeyOp, queued []*task) (replies []*wire.KeyReply) {
	for _, op := range watched {
		replies = append(replies, d.Do(op))
		if replies[len(replies)-1].GetNone() {
			return replies
		}
	}
	bytes := 0
	for _, q := range queued {
		if q.script != nil {
			q.script.kept = 0
			q.script.keep = func(n int) bool { bytes += n; return bytes <= scriptBytesMax }
			q.script.try(d)
			replies = append(replies, make([]*wire.KeyReply, len(q.ops))...) // it has a reply of its own
			continue
		}
		for _, op := range q.db.place(q.ops) {
			r := []*wire.KeyReply{d.Do(op)}
			n := repliesBytes(r)
			if bytes += n; bytes > scriptBytesMax && n > keyReplyBytes {
				r[0] = &wire.KeyReply{Code: wire.Code_REPLY_TOO_LARGE}
			}
			replies = append(replies, r...)
		}
	}
	return replies
}
