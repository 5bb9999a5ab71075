package server_test

import (
	"testing"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/pki"
	"github.com/baton-cluster/baton/server"
	"github.com/baton-cluster/baton/test/rig"
	"github.com/baton-cluster/baton/test/rig/testcluster"
)

// TestLeaseReads: a cluster that is well answers queries under leases, without an
// entry in the log; or by the log, where the client asks for that.
func TestLeaseReads(t *testing.T) {
	t.Parallel()
	c := startCluster(t, testcluster.Options{})
	ctx := rig.Context(t)
	s, err := c.Client().Open(ctx, baton.OpenOptions{ID: "reader"})
	rig.Must(t, err)
	_, err = s.Put(ctx, "k", []byte("v"))
	rig.Must(t, err)
	for { // until the owner's first renewals have been granted
		v, err := s.Get(ctx, "k")
		rig.Must(t, err)
		if v.Leased {
			break
		}
		time.Sleep(10 * time.Millisecond)
	}
	v, err := s.Get(ctx, "k", baton.Confirmed)
	rig.Must(t, err)
	if v.Leased || string(v.Value) != "v" {
		t.Fatalf("%+v", v)
	}
	all, err := baton.Dial(ctx, baton.ClientConfig{Addrs: c.User, PKI: c.PKI, ConfirmedReads: true})
	rig.Must(t, err)
	defer all.Close()
	other, err := all.Resume(ctx, "reader", s.Secret())
	rig.Must(t, err)
	if v, err = other.Get(ctx, "k"); err != nil || v.Leased {
		t.Fatalf("%+v %v", v, err)
	}
}

// TestLeaseReadsThroughARelay: the node between passes on how much of the owner's
// lease was left.
func TestLeaseReadsThroughARelay(t *testing.T) {
	t.Parallel()
	c := startCluster(t, testcluster.Options{})
	ctx := rig.Context(t)
	s, err := c.Client().Open(ctx, baton.OpenOptions{ID: "far", Shared: true})
	rig.Must(t, err)
	via := c.User[c.other(c.ownerIndex(s))]
	client, err := baton.Dial(ctx, baton.ClientConfig{Addrs: []string{via}, PKI: c.PKI, RelayOnly: true})
	rig.Must(t, err)
	defer client.Close()
	far, err := client.Resume(ctx, "far", s.Secret())
	rig.Must(t, err)
	for {
		v, err := far.Get(ctx, "k")
		rig.Must(t, err)
		if v.Leased {
			return
		}
		time.Sleep(10 * time.Millisecond)
	}
}

// TestNodeThatConfirmsReads answers none under a lease, and is well.
func TestNodeThatConfirmsReads(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	rig.Must(t, pki.Init(dir+"/pki"))
	rig.Must(t, pki.Issue(dir+"/pki", "n1", []string{"127.0.0.1"}))
	ctx := rig.Context(t)
	n, err := server.Open(ctx, server.Config{
		Name: "n1", Data: dir + "/n1", PKI: dir + "/pki", UserAddr: "127.0.0.1:0", MgmtAddr: rig.FreeAddr(t),
		Expect: 1, Profile: "local", ConfirmedReads: true, HTTPAddr: "127.0.0.1:0", Authorize: server.Anyone,
	})
	rig.Must(t, err)
	defer n.Close()
	client, err := baton.Dial(ctx, baton.ClientConfig{Addrs: []string{n.UserAddr()}, PKI: dir + "/pki"})
	rig.Must(t, err)
	defer client.Close()
	s, err := client.Open(ctx, baton.OpenOptions{ID: "reader"})
	rig.Must(t, err)
	for range 50 {
		v, err := s.Get(ctx, "k")
		rig.Must(t, err)
		if v.Leased {
			t.Fatal("a read was answered under a lease")
		}
		time.Sleep(10 * time.Millisecond)
	}
	awaitHealth(t, n, "well", well)
}
