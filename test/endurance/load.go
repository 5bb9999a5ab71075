package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"strconv"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/test/bank"
	"github.com/baton-cluster/baton/test/resp"
)

// load runs the clients until stop is closed. They check each reply, and in the end read the lists that they have kept.
type load struct {
	cluster    *cluster
	stop       chan struct{}
	operations atomic.Int64
}

func (l *load) start(ctx context.Context, g *errgroup.Group) {
	for i := range 3 {
		for name, run := range map[string]func(ctx context.Context, id string) error{
			"room-": l.writeRoom, "journal:": l.callApp, "sleeper-": l.visitSleepers, "guest-": l.comeAndGo, "key-": l.countInRedis, "bank-": l.runBank,
		} {
			g.Go(func() error {
				if err := run(ctx, fmt.Sprint(name, i)); err != nil {
					return fmt.Errorf("%s%d: %w", name, i, err)
				}
				return nil
			})
		}
	}
}

// repeat runs step, which makes so many operations, at an interval until the load stops.
func (l *load) repeat(interval time.Duration, operations int64, step func() error) error {
	for ticks := time.Tick(interval); ; l.operations.Add(operations) {
		select {
		case <-l.stop:
			return nil
		case <-ticks:
		}
		if err := step(); err != nil {
			return err
		}
	}
}

func (l *load) withClient(ctx context.Context, use func(*baton.Client) error) error {
	client, err := l.cluster.dial(ctx)
	if err != nil {
		return err
	}
	defer client.Close()
	return use(client)
}

// writeRoom stays attached to a large journal, and expects a push for each item.
func (l *load) writeRoom(ctx context.Context, id string) error {
	return l.withClient(ctx, func(c *baton.Client) error {
		s, err := c.Open(ctx, baton.OpenOptions{ID: id, Shared: true, TTL: baton.TTLNever})
		if err != nil {
			return err
		}
		pushes := make(chan string, 100)
		s.OnPush(func(p baton.Push) { pushes <- string(p.Payload) })
		j := &journal{id: id, itemBytes: 12 << 10}
		err = l.repeat(300*time.Millisecond, 2, func() error {
			if err := j.grow(ctx, s); err != nil {
				return err
			}
			var push string
			select {
			case push = <-pushes:
			case <-time.After(patience):
			}
			if push != strconv.Itoa(j.length) {
				return fmt.Errorf("the push of item %d is %q", j.length, push)
			}
			return nil
		})
		if err != nil {
			return err
		}
		return j.checkAll(ctx, s)
	})
}

// callApp writes a journal of the app over HTTP.
func (l *load) callApp(ctx context.Context, id string) error {
	j, c := &journal{id: id, itemBytes: 2 << 10}, httpCaller{l.cluster.WebURLs(), l.cluster.token, id}
	if err := l.repeat(600*time.Millisecond, 2, func() error { return j.grow(ctx, c) }); err != nil {
		return err
	}
	return j.checkAll(ctx, c)
}

// visitSleepers writes to many journals in turn, so that each has fallen asleep before its next visit.
func (l *load) visitSleepers(ctx context.Context, prefix string) error {
	const count = 300
	secret := fmt.Appendf(nil, "%032d", rand.Uint64())
	return l.withClient(ctx, func(c *baton.Client) error {
		visit := func(j *journal, use func(context.Context, caller) error) (err error) {
			var s *baton.Session
			if j.length == 0 {
				s, err = c.Open(ctx, baton.OpenOptions{ID: j.id, Secret: secret, TTL: baton.TTLNever})
			} else {
				s, err = c.Resume(ctx, j.id, secret)
			}
			if err != nil {
				return err
			}
			s.OnPush(nil)
			return errors.Join(use(ctx, s), s.Detach(ctx))
		}
		var journals []*journal
		visits := 0
		err := l.repeat(1200*time.Millisecond, 4, func() error {
			if visits < count {
				journals = append(journals, &journal{id: fmt.Sprint(prefix, "-", visits), itemBytes: 1 << 10})
			}
			j := journals[visits%count]
			visits++
			return visit(j, j.grow)
		})
		for i := 0; i < len(journals) && err == nil; i++ {
			err = visit(journals[i], journals[i].checkAll)
		}
		return err
	})
}

// comeAndGo uses a new client and a new session each time. It closes half of the sessions, and the others expire.
func (l *load) comeAndGo(ctx context.Context, prefix string) error {
	n := 0
	return l.repeat(6*time.Second, 3, func() error {
		return l.withClient(ctx, func(c *baton.Client) error {
			n++
			j := &journal{id: fmt.Sprint(prefix, "-", n), itemBytes: 4 << 10}
			s, err := c.Open(ctx, baton.OpenOptions{ID: j.id, TTL: patience})
			if err != nil {
				return err
			}
			if err := j.grow(ctx, s); err != nil || n%2 == 0 {
				return err
			}
			return s.Destroy(ctx)
		})
	})
}

// countInRedis increments a key, on a new connection each time. A lost connection leaves the outcome unknown.
func (l *load) countInRedis(_ context.Context, key string) error {
	var count, unknown int
	err := l.repeat(600*time.Millisecond, 0, func() error {
		conn, err := net.Dial("tcp", l.cluster.redis[rand.IntN(len(l.cluster.redis))])
		if err != nil {
			return nil // the node is down
		}
		defer conn.Close()
		_ = conn.SetDeadline(time.Now().Add(patience))
		reply, err := resp.NewConn(conn).Do("INCR", key)
		if err != nil {
			unknown++
			return nil
		}
		n, _ := strconv.Atoi(reply)
		if n <= count || n > count+unknown+1 {
			return fmt.Errorf("INCR returned %q after %d, with %d unknown outcomes", reply, count, unknown)
		}
		count, unknown = n, unknown-(n-count-1)
		l.operations.Add(1)
		return nil
	})
	if err == nil && count <= unknown {
		err = fmt.Errorf("only %d commands have succeeded, and %d have failed", count, unknown)
	}
	return err
}

// runBank has sessions exchange messages, and run tasks and alarms.
func (l *load) runBank(ctx context.Context, prefix string) error {
	return l.withClient(ctx, func(c *baton.Client) error {
		b, err := bank.Open(ctx, c, bank.Plan{Prefix: prefix + "-", Accounts: 4, Period: 20 * time.Second})
		if err != nil {
			return err
		}
		<-l.stop
		ctx, cancel := context.WithTimeout(ctx, patience)
		defer cancel()
		counts, err := b.Settle(ctx, c)
		logf("%s: %+v", prefix, counts)
		return err
	})
}
