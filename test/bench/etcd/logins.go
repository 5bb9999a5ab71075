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
	"github.com/baton-cluster/baton/test/bench/nodes"
)

const (
	loginBytes    = 1 << 10
	readsPerWrite = 9
	loginTTL      = 24 * time.Hour
)

var (
	readsFirst = flag.Bool("read-first", false, "read each login once before the measurement, which fills the caches")
	loginShape = flag.String("shape", "", "measure only this table of the operation logins, such as logins or logins-new")
)

// loginStore is the session store of a web server. Its operations take the number of a login.
type loginStore struct {
	create, read, write func(ctx context.Context, login int) error
}

// loginID looks like the id that a store derives from a cookie.
func loginID(login int) string {
	hash := sha256.Sum256([]byte(strconv.Itoa(login)))
	return "login:" + hex.EncodeToString(hash[:16])
}

// compareLogins fills both systems once, and then reads and writes logins at random. It does the same through the Redis port, and in
// the end adds new logins.
func compareLogins(ctx context.Context, r *harness.Run, cluster *nodes.Cluster, redisAddrs []string, etcd *etcdSide) error {
	r.Note("logins: Baton's back end does not encrypt either. Its logins have a TTL; in etcd, only those of logins-new have a lease.")
	value := nodes.RandomValue(loginBytes)
	var token string
	if err := cluster.WithAdmin(ctx, func(ctx context.Context, a *admin.Client) (err error) {
		token, _, err = a.CreateAPIToken(ctx, admin.APITokenRequest{Name: "logins"})
		return err
	}); err != nil {
		return err
	}
	all := [][]string{cluster.WebURLs()}
	one, errOne := batonLogins(token, all, value)
	eight, errEight := batonLogins(token, slices.Repeat(all, 8), value)
	balanced, errBalanced := batonLogins(token, slices.Collect(slices.Chunk(all[0], 1)), value)
	keys, err := etcd.connect(ctx, *conns, 0, value)
	if err := errors.Join(errOne, errEight, errBalanced, err); err != nil {
		return err
	}
	defer keys.close()
	theirs := etcdLogins(keys)
	overRedis, closeRedis := redisLogins(redisAddrs, value)
	defer closeRedis()
	if err := errors.Join(forEachLogin(ctx, one.create), forEachLogin(ctx, overRedis.create), forEachLogin(ctx, theirs.write)); err != nil {
		return err
	}
	if *readsFirst {
		if err := errors.Join(forEachLogin(ctx, one.read), forEachLogin(ctx, theirs.read)); err != nil {
			return err
		}
	}
	for _, shape := range []struct {
		name         string
		ours, theirs harness.Operation
	}{
		{"logins", one.use, theirs.use},
		{"logins-eight-back-ends", eight.use, theirs.use},
		{"logins-at-random-nodes", balanced.use, theirs.use},
		{"logins-over-redis", overRedis.use, theirs.use},
		{"logins-new", one.addAny, theirs.addAny},
	} {
		if *loginShape != "" && *loginShape != shape.name {
			continue
		}
		ours := loginSide("baton", r.Options, shape.ours, cluster.Meters())
		if err := r.Compare(ctx, shape.name, ours, loginSide(etcd.name(), r.Options, shape.theirs, etcd.meters())); err != nil {
			return err
		}
	}
	return nil
}

// batonLogins has one back end for each list of URLs, and chooses one at random for each request.
func batonLogins(token string, backEnds [][]string, value []byte) (s loginStore, err error) {
	clients := make([]*backend.Client, len(backEnds))
	for i, urls := range backEnds {
		if clients[i], err = backend.New(backend.Config{Nodes: urls, Token: token}); err != nil {
			return s, err
		}
	}
	session := func(login int) backend.Session { return clients[rand.N(len(clients))].Session(loginID(login)) }
	fields := map[string][]byte{"login": value}
	s.create = func(ctx context.Context, login int) error {
		return session(login).Update(ctx, backend.Update{Open: true, Set: fields, TTL: loginTTL})
	}
	s.write = func(ctx context.Context, login int) error {
		return session(login).Update(ctx, backend.Update{Set: fields})
	}
	s.read = func(ctx context.Context, login int) error {
		got, err := session(login).GetAll(ctx)
		if err == nil && len(got.Keys["login"]) != len(value) {
			err = fmt.Errorf("a login has %d bytes", len(got.Keys["login"]))
		}
		return err
	}
	return s, nil
}

// redisLogins chooses the Redis port of a node at random for each request.
func redisLogins(addrs []string, value []byte) (s loginStore, closeAll func()) {
	var nodes []*redis.Client
	for _, addr := range addrs {
		nodes = append(nodes, redis.NewClient(&redis.Options{Addr: addr, PoolSize: *clients}))
	}
	s.write = func(ctx context.Context, login int) error {
		return nodes[rand.N(len(nodes))].Set(ctx, loginID(login), value, loginTTL).Err()
	}
	s.create = s.write
	s.read = func(ctx context.Context, login int) error {
		got, err := nodes[rand.N(len(nodes))].Get(ctx, loginID(login)).Bytes()
		if err == nil && len(got) != len(value) {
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
			_, err = conn.Put(ctx, loginID(login), l.value, clientv3.WithLease(lease.ID))
		}
		return err
	}}
}

func forEachLogin(ctx context.Context, do func(ctx context.Context, login int) error) error {
	var begun atomic.Int64
	_, err := harness.Load{Clients: *clients, Do: func(ctx context.Context, _ int) error {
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

func (s loginStore) addAny(ctx context.Context, _ int) error { return s.create(ctx, rand.Int()) }

func loginSide(name string, o harness.Options, do harness.Operation, meters []harness.Meter) harness.Side {
	load := harness.Load{Clients: *clients, Do: do}
	return harness.Side{Name: name, Turn: func(ctx context.Context) (harness.Figures, error) { return o.Measure(ctx, load, meters...) }}
}
