package server_test

import (
	"bytes"
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/handlers"
	"github.com/baton-cluster/baton/internal/pki"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/server"
	"github.com/baton-cluster/baton/test/rig"
	"github.com/baton-cluster/baton/test/rig/testcluster"
)

// adopted waits until all nodes use the generation.
func adopted(t *testing.T, a *admin.Client, generation uint64) admin.KeyRing {
	t.Helper()
	ctx := rig.Context(t)
	for {
		ring, err := a.Keys(ctx)
		rig.Must(t, err)
		n := 0
		for _, node := range ring.Nodes {
			if node.Generation == generation {
				n++
			}
		}
		if n == 3 {
			return ring
		}
		select {
		case <-ctx.Done():
			t.Fatalf("the nodes do not use generation %d: %+v", generation, ring.Nodes)
		case <-time.After(5 * time.Millisecond):
		}
	}
}

// resumes moves a session between two nodes until that has made its client a connection
// to the second, and fails if one took more than a ticket. A dial that takes too long
// is given up for a relay, and in an election a client may have gone to that node before.
func (c *testCluster) resumes(ctx context.Context, a *admin.Client, client *baton.Client, s *baton.Session, from, to int) {
	c.t.Helper()
	move := func(node int) baton.ClientStats {
		c.moveTo(ctx, a, s.ID(), c.Name(node))
		_, err := s.Get(ctx, "n") // it is answered over the new way, which has been counted then
		rig.Must(c.t, err)
		return client.Stats()
	}
	for {
		before, st := client.Stats(), move(to)
		if st.Fallback+st.WarmFull > 0 {
			c.t.Fatalf("a ticket does not resume at %s: %+v", c.Name(to), st)
		}
		if st.ZeroRTT > before.ZeroRTT {
			return
		}
		move(from) // and again, when that takes a new connection
		rig.Eventually(c.t, "no connection is left on "+c.Name(to), func() bool { return c.Nodes[to].UserConns().Open == 0 })
	}
}

// TestKeysRotateOnALiveCluster: tickets of the former generation resume at every
// node after a rotation, with 0-RTT; sessions move all the while; nodes that
// restart, from log or snapshot, have the same ring; state hashes agree.
func TestKeysRotateOnALiveCluster(t *testing.T) {
	t.Parallel()
	c := startCluster(t, testcluster.Options{})
	ctx := rig.Context(t)
	a := c.Admin()
	ring := adopted(t, a, 1) // made with the cluster
	if len(ring.Generations) != 2 || ring.Generations[1].By == "" || ring.Generations[1].DropsInUS != -1 ||
		ring.Generations[0].DropsInUS < 0 {
		t.Fatalf("%+v", ring.Generations)
	}
	client := c.Client(c.User[0])
	s, err := client.Open(ctx, baton.OpenOptions{ID: "s", Node: "n1"})
	rig.Must(t, err)
	k := startCounter(t, s)
	k.passes(20)
	nonce := []byte("one rotation")
	rotate := func(req admin.KeyRotation) {
		t.Helper()
		rig.Must(t, retryUntilFinal(ctx, func() (err error) {
			ring, err = a.RotateKeys(ctx, req)
			return err
		}))
	}
	for range 2 { // repeated, it is the same one
		rotate(admin.KeyRotation{Nonce: nonce, By: "the test"})
		if g := ring.Generations[len(ring.Generations)-1]; g.Generation != 2 || g.By != "admin (the test)" || len(g.InUse) != 3 {
			t.Fatalf("%+v", ring.Generations)
		}
	}
	adopted(t, a, 2)
	// Warm, with the ticket that n1 gave under generation 1.
	c.resumes(ctx, a, client, s, 0, 1)
	rotate(admin.KeyRotation{Kinds: []string{"seal"}, Nonce: []byte("another")})
	ring = adopted(t, a, 3)
	if g := ring.Generations[len(ring.Generations)-2]; len(g.InUse) != 2 {
		t.Errorf("generation 2 is not in use for what was not rotated: %+v", ring.Generations)
	}
	c.resumes(ctx, a, client, s, 1, 2)
	// A restarted node takes the cluster's tickets.
	rig.Must(t, c.Nodes[0].Close())
	rig.Must(t, c.Open(0))
	adopted(t, a, 3)
	c.resumes(ctx, a, client, s, 2, 0)
	// The other way round: nodes that took up the keys while they served can open what
	// the restarted node seals.
	other := c.Client(c.User[0])
	so, err := other.Open(ctx, baton.OpenOptions{ID: "other", Node: "n1"})
	rig.Must(t, err)
	c.resumes(ctx, a, other, so, 0, 1)
	k.end()
	if verdict := c.verify(ctx); !verdict.OK {
		t.Errorf("verify: %+v", verdict)
	}
	if _, err := a.RotateKeys(ctx, admin.KeyRotation{Kinds: []string{"front door"}}); wire.CodeOf(err) != wire.Code_BAD_REQUEST {
		t.Errorf("an unknown kind: %v", err)
	}
}

// TestKeysRotateUnderMoves: sessions with live state move back and forth while
// seal keys are rotated as fast as they can be. All arrive, whole.
func TestKeysRotateUnderMoves(t *testing.T) {
	t.Parallel()
	app := newBulk(300 << 10)
	c := startCluster(t, testcluster.Options{Mux: app.mux})
	ctx := rig.Context(t)
	a := c.Admin()
	s, err := c.Client().Open(ctx, baton.OpenOptions{ID: "s"})
	rig.Must(t, err)
	_, err = s.Call(ctx, "hold", nil)
	rig.Must(t, err)
	stop, done := make(chan struct{}), make(chan error, 1)
	go func() {
		for {
			select {
			case <-stop:
				done <- nil
				return
			default:
			}
			if err := retryUntilFinal(ctx, func() error {
				_, err := a.RotateKeys(ctx, admin.KeyRotation{Kinds: []string{"seal"}})
				return err
			}); err != nil {
				done <- err
				return
			}
		}
	}()
	for range 12 {
		c.moveTo(ctx, a, "s", c.Name(c.other(c.ownerIndex(s))))
		app.check(t, s)
	}
	close(stop)
	rig.Must(t, <-done)
	ring, err := a.Keys(ctx)
	rig.Must(t, err)
	if n := len(ring.Generations); n > wire.KeyGenerationsMax || ring.Generations[n-1].Generation < 5 {
		t.Errorf("%d generations: %+v", n, ring.Generations)
	}
}

// TestForeignKeysAreFatal: a node that cannot open the ring of its data says so
// and does not serve.
func TestForeignKeysAreFatal(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	cfg := server.Config{
		Name: "n1", Data: filepath.Join(dir, "data"), PKI: filepath.Join(dir, "pki"),
		UserAddr: "127.0.0.1:0", MgmtAddr: rig.FreeAddr(t), Expect: 1, Profile: "local", Mux: handlers.KV(),
	}
	for _, certs := range []string{"pki", "other"} {
		rig.Must(t, pki.Init(filepath.Join(dir, certs)))
		rig.Must(t, pki.Issue(filepath.Join(dir, certs), "n1", []string{"127.0.0.1"}))
	}
	open := func() error {
		ctx, cancel := context.WithTimeout(context.Background(), time.Duration(rig.DefaultTimeout))
		defer cancel()
		n, err := server.Open(ctx, cfg)
		if err == nil {
			err = n.Close()
		}
		return err
	}
	rig.Must(t, open())
	rig.Must(t, open())
	noKeyOnDisk(t, cfg.Data, filepath.Join(cfg.PKI, "cluster.key"))
	cfg.PKI = filepath.Join(dir, "other")
	err := open()
	var typed *wire.Error
	if !errors.As(err, &typed) || typed.Code != wire.Code_KEYS_UNREADABLE {
		t.Fatalf("with another cluster's PKI: %v", err)
	}
	cfg.PKI = filepath.Join(dir, "pki")
	rig.Must(t, open())
}

// noKeyOnDisk fails if the nodes' secret lies in the data directory.
func noKeyOnDisk(t *testing.T, data, secretFile string) {
	t.Helper()
	secret, err := os.ReadFile(secretFile)
	rig.Must(t, err)
	rig.Must(t, filepath.WalkDir(data, func(path string, d os.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		b, err := os.ReadFile(path)
		if bytes.Contains(b, bytes.TrimSpace(secret)) {
			t.Errorf("%s holds the nodes' secret", path)
		}
		return err
	}))
}

// TestClusterKeyIsReplaced: nodes that were restarted after `baton pki replace --finish` hear those
// that were not, and the cluster gets keys that are wrapped with the new cluster.key.
func TestClusterKeyIsReplaced(t *testing.T) {
	t.Parallel()
	var once sync.Once
	c := startCluster(t, testcluster.Options{Edit: func(_ int, cfg *server.Config) {
		once.Do(func() { rig.Must(t, errors.Join(pki.Replace(cfg.PKI), pki.Renew(cfg.PKI))) })
	}})

	adopted(t, c.Admin(), 1)
	rig.Must(t, pki.Finish(c.PKI))
	a := c.Admin()
	for i := range c.Nodes {
		rig.Must(t, c.Nodes[i].Close())
		rig.Must(t, c.Open(i))
		rig.Eventually(t, "the nodes hear each other", func() bool {
			st, err := a.Status(rig.Context(t))
			return err == nil && !slices.ContainsFunc(st.Nodes, func(n admin.NodeStatus) bool { return n.Gossip != "alive" })
		})
	}
	adopted(t, a, 2)
}
