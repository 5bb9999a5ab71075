package main

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/backend"
	"github.com/baton-cluster/baton/test/bench/harness"
)

const (
	loginBytes    = 1 << 10
	readsPerWrite = 9
	loginTTL      = 24 * time.Hour
	// fillers is the number of callers that store the logins before the measurement.
	fillers = 256
)

var (
	readsFirst = flag.Bool("read-first", false, "read each login once before the measurement, which fills the caches")
	restart    = flag.Bool("restart", false, "restart all of Baton's nodes after the logins are stored")
	allShapes  = []string{
		"logins",
		"logins-eight-back-ends",
		"logins-at-random-nodes",
		"logins-reads",
		"logins-over-redis",
		"logins-changes",
		"logins-load-and-change",
		"logins-new",
	}
	loginShapes = harness.ListFlag("shapes", allShapes, allShapes, "the tables of the operation logins")
)

// loginStore is the session store of a web server. Its operations take the number of a login.
type loginStore struct {
	create, read, write func(ctx context.Context, login int) error
}

// cookieOf returns the cookie of a login.
func cookieOf(login int) string {
	hash := sha256.Sum256([]byte(strconv.Itoa(login)))
	return hex.EncodeToString(hash[:16])
}

// loginID returns the key of a login in etcd and at the Redis port.
func loginID(login int) string { return "login:" + cookieOf(login) }

// loginSide is a system with the ways in which web servers reach it.
type loginSide struct {
	system
	one, eight, balanced, overRedis loginStore
}

// operation returns what a caller does in a shape.
func (s loginSide) operation(shape string) harness.Operation {
	return map[string]harness.Operation{
		"logins":                 s.one.use,
		"logins-eight-back-ends": s.eight.use,
		"logins-at-random-nodes": s.balanced.use,
		"logins-reads":           s.one.readAny,
		"logins-over-redis":      s.overRedis.use,
		"logins-changes":         s.one.changeAny,
		"logins-load-and-change": s.one.loadAndChangeAny,
		"logins-new":             s.one.addAny,
	}[shape]
}

// compareLogins fills all systems once, and then measures the shapes. Those that only write come last.
func compareLogins(ctx context.Context, r *harness.Run, batons []*batonSide, etcd *etcdSide) error {
	r.Note("logins: Baton's back end does not encrypt either. Its logins have a TTL; in etcd, only those of logins-new have a lease.")
	var sides []loginSide
	for _, b := range batons {
		r.Logf("filling %s", b.name())
		overRedis, closeRedis := redisLogins(b.redisAddrs)
		defer closeRedis()
		side, err := fillBaton(ctx, b, overRedis)
		if err != nil {
			return fmt.Errorf("filling %s: %w", b.name(), err)
		}
		sides = append(sides, side)
	}
	if *withPeers {
		r.Logf("filling etcd")
		keys, err := etcd.connect(ctx, *conns, 0, loginBytes)
		if err != nil {
			return err
		}
		defer keys.close()
		store := etcdLogins(keys)
		if err := forEachLogin(ctx, store.write); err != nil {
			return fmt.Errorf("filling etcd: %w", err)
		}
		sides = append(sides, loginSide{etcd, store, store, store, store})
	}
	if *readsFirst {
		for _, s := range sides {
			if err := forEachLogin(ctx, s.one.read); err != nil {
				return err
			}
		}
	}
	for _, shape := range allShapes {
		if slices.Contains(*loginShapes, shape) {
			if err := compareShape(ctx, r, shape, sides); err != nil {
				return err
			}
		}
	}
	return nil
}

func compareShape(ctx context.Context, r *harness.Run, shape string, sides []loginSide) error {
	var compared []harness.Side
	for _, s := range sides {
		load := harness.Load{Clients: *clients, Do: s.operation(shape)}
		compared = append(compared, harness.Side{Name: s.name(), Turn: func(ctx context.Context) (harness.Figures, error) {
			return measure(ctx, r.Options, shape, s, load)
		}})
	}
	return r.CompareWithEach(ctx, shape, r.Turns, compared...)
}

// fillBaton stores the logins in a cluster.
func fillBaton(ctx context.Context, b *batonSide, overRedis loginStore) (loginSide, error) {
	var token string
	if err := b.WithAdmin(ctx, func(ctx context.Context, a *admin.Client) (err error) {
		token, _, err = a.CreateAPIToken(ctx, admin.APITokenRequest{Name: "logins"})
		return err
	}); err != nil {
		return loginSide{}, err
	}
	all := [][]string{b.WebURLs()}
	one, errOne := batonLogins(token, all)
	eight, errEight := batonLogins(token, slices.Repeat(all, 8))
	balanced, errBalanced := batonLogins(token, slices.Collect(slices.Chunk(all[0], 1)))
	err := errors.Join(errOne, errEight, errBalanced)
	if err == nil {
		err = forEachLogin(ctx, one.create)
	}
	if err == nil && slices.Contains(*loginShapes, "logins-over-redis") {
		err = forEachLogin(ctx, overRedis.create)
	}
	if err == nil && *restart {
		err = b.restart(ctx)
	}
	return loginSide{b, one, eight, balanced, overRedis}, err
}

// batonLogins has one back end for each list of URLs, and chooses one at random for each request.
func batonLogins(token string, backEnds [][]string) (s loginStore, err error) {
	sites := make([]*backend.Logins, len(backEnds))
	for i, urls := range backEnds {
		client, err := backend.New(backend.Config{Nodes: urls, Token: token})
		if err != nil {
			return s, err
		}
		if sites[i], err = client.Logins("shop"); err != nil {
			return s, err
		}
	}
	save := func(ctx context.Context, save backend.Save) error {
		save.Value, save.TTL = newValue(loginBytes), loginTTL
		_, outcome, err := sites[rand.N(len(sites))].Save(ctx, save)
		if err == nil && outcome != backend.Done {
			return fmt.Errorf("a save has the outcome %q", outcome)
		}
		return err
	}
	s.create = func(ctx context.Context, login int) error {
		return save(ctx, backend.Save{NewCookie: cookieOf(login), User: userOf(login)})
	}
	s.write = func(ctx context.Context, login int) error {
		return save(ctx, backend.Save{Cookie: cookieOf(login), LoadedUser: userOf(login), User: userOf(login)})
	}
	s.read = func(ctx context.Context, login int) error {
		got, err := sites[rand.N(len(sites))].Load(ctx, cookieOf(login))
		if err == nil && (got == nil || len(got.Value) != loginBytes) {
			return errors.New("a login is missing, or has another value")
		}
		return err
	}
	return s, nil
}

func userOf(login int) string { return "user-" + strconv.Itoa(login) }

// redisLogins chooses the Redis port of a node at random for each request.
func redisLogins(addrs []string) (s loginStore, closeAll func()) {
	var nodes []*redis.Client
	for _, addr := range addrs {
		nodes = append(nodes, redis.NewClient(&redis.Options{Addr: addr, PoolSize: *clients}))
	}
	s.write = func(ctx context.Context, login int) error {
		return nodes[rand.N(len(nodes))].Set(ctx, loginID(login), newValue(loginBytes), loginTTL).Err()
	}
	s.create = s.write
	s.read = func(ctx context.Context, login int) error {
		got, err := nodes[rand.N(len(nodes))].Get(ctx, loginID(login)).Bytes()
		if err == nil && len(got) != loginBytes {
			err = fmt.Errorf("a login has %d bytes", len(got))
		}
		return err
	}
	return s, func() {
		for _, node := range nodes {
			_ = node.Close()
		}
	}
}

func etcdLogins(l *etcdLoad) loginStore {
	for login := range *logins {
		l.keys = append(l.keys, loginID(login))
	}
	return loginStore{read: l.get, write: l.put, create: func(ctx context.Context, login int) error {
		conn := l.conns[login%len(l.conns)]
		lease, err := conn.Grant(ctx, int64(loginTTL.Seconds()))
		if err == nil {
			_, err = conn.Put(ctx, loginID(login), string(newValue(loginBytes)), clientv3.WithLease(lease.ID))
		}
		return err
	}}
}

func forEachLogin(ctx context.Context, do func(ctx context.Context, login int) error) error {
	var begun atomic.Int64
	_, err := harness.Load{Clients: fillers, Do: func(ctx context.Context, _ int) error {
		login := int(begun.Add(1)) - 1
		if login >= *logins {
			return harness.ErrDone
		}
		return do(ctx, login)
	}}.Run(ctx, nil)
	return err
}

func (s loginStore) use(ctx context.Context, _ int) error {
	if rand.N(readsPerWrite+1) == 0 {
		return s.write(ctx, rand.N(*logins))
	}
	return s.read(ctx, rand.N(*logins))
}

func (s loginStore) readAny(ctx context.Context, _ int) error { return s.read(ctx, rand.N(*logins)) }

func (s loginStore) changeAny(ctx context.Context, _ int) error { return s.write(ctx, rand.N(*logins)) }

func (s loginStore) addAny(ctx context.Context, _ int) error { return s.create(ctx, rand.Int()) }

// loadAndChangeAny is what a page does that writes to its session.
func (s loginStore) loadAndChangeAny(ctx context.Context, _ int) error {
	login := rand.N(*logins)
	if err := s.read(ctx, login); err != nil {
		return err
	}
	return s.write(ctx, login)
}
