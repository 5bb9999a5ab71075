package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/backend"
	"github.com/baton-cluster/baton/test/bench/harness"
	"github.com/baton-cluster/baton/test/bench/nodes"
)

const (
	loginBytes    = 1 << 10
	readsPerWrite = 9
)

// loginStore is the session store of a web server. Its operations take the number of a login.
type loginStore struct {
	create, read, write func(ctx context.Context, login int) error
}

func loginID(login int) string { return "login:" + strconv.Itoa(login) }

// compareLogins fills both systems once, and then reads and writes logins at random. It measures that twice, the
// second time after each login was read. In Baton, the first read after a minute wakes the session and renews its TTL.
func compareLogins(ctx context.Context, r *harness.Run, cluster *nodes.Cluster, etcd *etcdSide) error {
	r.Note("logins: Baton's back end does not encrypt either. Its logins have a TTL, and etcd's keys have no lease.")
	value := nodes.RandomValue(loginBytes)
	client, err := newBackEnd(ctx, cluster)
	if err != nil {
		return err
	}
	defer client.Close()
	keys, err := etcd.connect(ctx, *conns, 0, value)
	if err != nil {
		return err
	}
	defer keys.close()
	for login := range *logins {
		keys.keys = append(keys.keys, loginID(login))
	}
	ours, theirs := batonLogins(client, value), loginStore{create: keys.put, read: keys.get, write: keys.put}
	sides := []harness.Side{ours.side("baton", r.Options, cluster.Meters()), theirs.side(etcd.name(), r.Options, etcd.meters())}
	if err := errors.Join(forEachLogin(ctx, ours.create), forEachLogin(ctx, theirs.create)); err != nil {
		return err
	}
	if err := r.Compare(ctx, opLogins+"-first", sides...); err != nil {
		return err
	}
	if err := errors.Join(forEachLogin(ctx, theirs.read), forEachLogin(ctx, ours.read)); err != nil {
		return err
	}
	return r.Compare(ctx, opLogins, sides...)
}

func newBackEnd(ctx context.Context, cluster *nodes.Cluster) (*backend.Client, error) {
	var cfg backend.Config
	for _, n := range cluster.Nodes {
		cfg.Nodes = append(cfg.Nodes, "http://"+n.User)
	}
	err := cluster.WithAdmin(ctx, func(ctx context.Context, a *admin.Client) (err error) {
		cfg.Token, _, err = a.CreateAPIToken(ctx, admin.APITokenRequest{Name: "logins"})
		return err
	})
	if err != nil {
		return nil, err
	}
	return backend.New(cfg)
}

func batonLogins(client *backend.Client, value []byte) (s loginStore) {
	s.write = func(ctx context.Context, login int) error {
		return client.Session(loginID(login)).Put(ctx, "login", value)
	}
	s.create = func(ctx context.Context, login int) error {
		if err := client.Session(loginID(login)).Open(ctx, backend.OpenOptions{TTL: 24 * time.Hour}); err != nil {
			return err
		}
		return s.write(ctx, login)
	}
	s.read = func(ctx context.Context, login int) error {
		got, _, err := client.Session(loginID(login)).Get(ctx, "login")
		if err == nil && len(got) != len(value) {
			err = fmt.Errorf("a login has %d bytes", len(got))
		}
		return err
	}
	return s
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

func (s loginStore) side(name string, o harness.Options, meters []harness.Meter) harness.Side {
	load := harness.Load{Clients: *clients, Do: func(ctx context.Context, _ int) error {
		if rand.N(readsPerWrite+1) == 0 {
			return s.write(ctx, rand.N(*logins))
		}
		return s.read(ctx, rand.N(*logins))
	}}
	return harness.Side{Name: name, Turn: func(ctx context.Context) (harness.Figures, error) { return o.Measure(ctx, load, meters...) }}
}
