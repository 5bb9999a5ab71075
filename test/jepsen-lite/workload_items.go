package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/test/jepsen-lite/check"
	"github.com/baton-cluster/baton/test/jepsen-lite/control"
	"github.com/baton-cluster/baton/test/jepsen-lite/history"
)

// itemsRound is how long clients use a session's list and map at most, before they leave it alone to fall asleep.
const itemsRound = 6 * time.Second

// collect has a writer and a reader on each of two hosts use the lane's list and map, in rounds.
func (n *lane) collect(ctx context.Context, rng *rand.Rand) {
	opener, _ := n.current()
	leave(opener)
	var last atomic.Int64 // the number of a recent item
	change := func(s *baton.Session, client int, rng *rand.Rand) {
		if op := n.onItems(s, client, n.drawChange(rng, last.Load())); op.Kind == history.Append && op.Outcome == history.OK {
			number, _ := strconv.ParseInt(op.Ret, 10, 64)
			last.Store(number)
		}
		pause(ctx, time.Duration(rng.Int64N(int64(2*n.load.think)+1)))
	}
	look := func(s *baton.Session, client int, rng *rand.Rand) {
		n.onItems(s, client, history.Op{Kind: history.Look})
		pause(ctx, time.Duration(rng.Int64N(1+int64(2*n.load.pace*float64(n.load.think)))))
	}
	for !n.spent(ctx) {
		round, cancel := context.WithTimeout(ctx, itemsRound/2+time.Duration(rng.Int64N(int64(itemsRound/2))))
		var wg sync.WaitGroup
		for _, c := range n.load.clients[:min(len(n.load.clients), 2)] {
			n.guest(round, c, rng.Uint64(), &wg, change)
			n.guest(round, c, rng.Uint64(), &wg, look)
		}
		wg.Wait()
		cancel()
		pause(ctx, time.Duration(rng.Int64N(int64(8*control.SleepAfter))))
	}
}

func (n *lane) drawChange(rng *rand.Rand, last int64) history.Op {
	key := string(check.MapKeys[rng.IntN(len(check.MapKeys))])
	switch x := rng.IntN(100); {
	case x < 55:
		return history.Op{Kind: history.Append, Arg: n.unique(rng)}
	case x < 59:
		return history.Op{Kind: history.Trim, Arg: fmt.Sprint(last / 4)}
	case x < 80:
		return history.Op{Kind: history.SetItem, Arg: key + "=" + n.unique(rng)}
	case x < 97:
		return history.Op{Kind: history.DeleteItem, Arg: key}
	}
	return history.Op{Kind: history.ClearMap}
}

// onItems runs the method that has the name of the operation's kind.
func (n *lane) onItems(s *baton.Session, client int, op history.Op) history.Op {
	op.Key = history.ItemsKey
	return n.do(client, op, func(ctx context.Context) (_ string, r baton.Reply, err error) {
		if op.ReadOnly() {
			r, err = s.Query(ctx, string(op.Kind), nil)
		} else {
			r, err = s.Call(ctx, string(op.Kind), []byte(op.Arg))
		}
		return string(r.Payload), r, err
	})
}

// finalItems reads the lane's whole list, and holds the ledger against it.
func (t *torture) finalItems(ctx context.Context, n *lane, ops []history.Op) {
	s, client := n.current()
	var length, last int
	look := n.onItems(s, client, history.Op{Kind: history.Look})
	if look.Outcome != history.OK { // lane.note has reported any error but a timeout
		t.complain(check.Violation{Check: check.Undecided, Session: n.id, Detail: "no final read of the list: " + look.Error})
		return
	}
	_, err := fmt.Sscan(look.Ret, &length, &last)
	final := map[int]string{}
	for after, more := 0, true; more && err == nil; {
		var r baton.Reply
		r, err = s.Query(ctx, control.ListAfter, fmt.Append(nil, after))
		more = len(r.Payload) > 0
		for item := range strings.FieldsSeq(string(r.Payload)) {
			number, value, _ := strings.Cut(item, "=")
			after, _ = strconv.Atoi(number)
			final[after] = value
		}
	}
	switch {
	case err != nil:
		t.complain(check.Violation{Check: classify("unavailable", err), Session: n.id, Detail: "no final read of the list: " + err.Error()})
	case len(final) != length:
		t.complain(
			check.Violation{
				Check:   "lost",
				Session: n.id,
				Detail:  fmt.Sprintf("the list has the length %d, and %d items", length, len(final)),
			},
		)
	default:
		counts, bad := check.List(n.id, ops, final, last)
		t.add(counts)
		t.complain(bad...)
	}
}
