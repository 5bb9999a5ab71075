package main

import (
	"context"
	"math/rand/v2"
	"strconv"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/test/jepsen-lite/control"
	"github.com/baton-cluster/baton/test/jepsen-lite/history"
)

// A quiet journal has one visitor, who leaves after each operation. So its owner activates it for each read: right after a
// write that its replica may still lack, after a pause, or after the session has slept (F2).

const (
	quietSlots = 3
	quietLife  = 2 * journalLife
	// lingerTime is how long a session may stay active after an HTTP request.
	lingerTime = 6 * time.Second
)

// runQuietJournal opens a journal, and visits it for quietLife, or until the outcome of a write is unknown.
func (h *httpLoad) runQuietJournal(ctx context.Context, id string, rng *rand.Rand) {
	ctx, cancel := context.WithTimeout(ctx, quietLife)
	defer cancel()
	s, err := h.clients[rng.IntN(len(h.clients))].Open(ctx, baton.OpenOptions{ID: id, TTL: lifeTTL})
	if err != nil {
		pause(ctx, time.Second)
		return
	}
	leave(s)
	j := h.newJournal(id, rng)
	j.isQuiet = true
	h.addJournal(j)
	defer h.setLive(id, false)
	for client := h.number(); ctx.Err() == nil && j.visit(client, history.Incr, s.Secret(), rng); {
		switch n := rng.IntN(32); {
		case n == 0:
			j.read(client, rng)
			pause(ctx, lingerTime+time.Duration(rng.Int64N(int64(3*control.SleepAfter))))
			j.read(client, rng)
			return // it would stay active now
		case n < 8:
			pause(ctx, time.Duration(rng.Int64N(int64(3*control.SleepAfter))))
		}
		j.visit(client, history.Get, s.Secret(), rng)
		pause(ctx, control.SleepAfter/2)
	}
}

// visit appends an id as a member, or reads as a listener, and leaves. It returns false if the outcome is unknown.
func (j *journal) visit(client int, kind history.Kind, secret []byte, rng *rand.Rand) bool {
	ctx, cancel := context.WithTimeout(context.Background(), opLimit)
	defer cancel()
	c := j.load.clients[rng.IntN(len(j.load.clients))]
	attach := c.Listen
	if kind == history.Incr {
		attach = c.Resume
	}
	s, err := attach(ctx, j.id, secret)
	if err != nil {
		return true // the final read notices a session that is lost
	}
	defer leave(s)
	op := history.Op{Client: client, Session: j.id, Key: "length", Kind: kind, Call: j.load.rec.Now(), Outcome: history.OK}
	var id string
	var reply baton.Reply
	if kind == history.Incr {
		id, op.Arg = strconv.FormatUint(rng.Uint64(), 36), "1"
		reply, err = s.Call(ctx, "add", []byte(strconv.Quote(id)))
	} else {
		reply, err = s.Query(ctx, "summary", nil)
	}
	op.Return = j.load.rec.Now()
	if err != nil {
		op.Outcome, op.Error = history.Unknown, err.Error()
	}
	j.record(op, id, httpResponse{body: string(reply.Payload)})
	return err == nil
}
