package sim

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/handlers"
	"github.com/baton-cluster/baton/server"
	"github.com/baton-cluster/baton/test/rig"
)

// A listed session has a fixed order, and its count of calls as its summary. It always has the tag "all", and has Bob's
// tag while its count is even.
const (
	listedPrefix = "listed:"
	listedCount  = 6
)

func handleRelist(tx *handlers.Tx, input []byte) ([]byte, error) {
	if string(input) == "fail" {
		return nil, errors.Join(tx.SetListing(handlers.Listing{}), errors.New("it fails on request"))
	}
	count, err := tx.Incr("count", 1)
	order := int64(tx.Session()[len(listedPrefix)]-'0') / 2
	err = errors.Join(err, tx.SetListing(handlers.Listing{Tags: []string{"all", "user:bob"}, Order: -order, Summary: count}))
	if count%2 == 1 {
		err = errors.Join(err, tx.Expel("bob"))
	}
	return strconv.AppendInt(nil, count, 10), err
}

// listedSessions is what the caller of the listed sessions knows.
type listedSessions struct {
	w      *world
	ids    []string       // in the order of their list
	counts map[string]int // the last that a call has returned
}

// loadListings changes the listings of some sessions, and checks that each list shows all acknowledged changes. It
// returns the ids of the sessions.
func (w *world) loadListings() []string {
	c, machines := w.clients[0], slices.Clone(w.machines)
	l := &listedSessions{w: w, counts: map[string]int{}}
	for i := range listedCount {
		node, id := machines[0].running(), fmt.Sprint(listedPrefix, i)
		_, _, err := node.OpenSession(c.within(patience), server.SessionOptions{ID: id, TTL: baton.TTLNever})
		rig.Must(w.t, err)
		_, err = node.Call(c.within(patience), id, "relist", nil)
		rig.Must(w.t, err)
		l.ids = append(l.ids, id)
	}
	c.run(func(rng *rand.Rand) {
		for c.pause(rng, 4*time.Second) {
			caller, lister := machines[rng.IntN(len(machines))].running(), machines[rng.IntN(len(machines))].running()
			if caller == nil || lister == nil {
				continue
			}
			ctx, cancel := context.WithTimeout(c.ctx, callTime)
			id := l.ids[rng.IntN(listedCount)]
			if reply, err := caller.Call(ctx, id, "relist", []byte([]string{"", "", "fail"}[rng.IntN(3)])); err == nil {
				l.counts[id], _ = strconv.Atoi(string(reply))
			}
			l.check(ctx, lister, "all")
			l.check(ctx, lister, "user:bob")
			cancel()
		}
	})
	return l.ids
}

// check reads the list of a tag in small pages.
func (l *listedSessions) check(ctx context.Context, node *server.Node, tag string) {
	var ids []string
	for o := (server.ListOptions{Tag: tag, Prefix: listedPrefix, Limit: 4}); ; {
		page, err := node.ListSessions(ctx, o)
		if err != nil {
			return
		}
		for _, s := range page.Sessions {
			ids = append(ids, s.ID)
			if count, _ := strconv.Atoi(string(s.Summary)); count < max(l.counts[s.ID], 1) || tag != "all" && count%2 == 1 {
				l.w.violation("%s: the list of %s has the count %d, after a call has returned %d", s.ID, tag, count, l.counts[s.ID])
			}
		}
		if page.Next == "" {
			break
		}
		o.After = page.Next
	}
	if tag == "all" && !slices.Equal(ids, l.ids) {
		l.w.violation("the listed sessions are %v, want %v", ids, l.ids)
	}
	l.w.count("lists")
}
