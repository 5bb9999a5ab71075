package erasure

import (
	"fmt"
	"maps"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/lab/localcluster"
)

// TestCommand erases two cells under load, while a node is down.
func TestCommand(t *testing.T) {
	c := startCluster(t, "b")
	live := c.storeLiveData()
	stopLoad := c.startLoad()

	// The first batch reaches the databases, and a part of it then moves to the other cell. The second stays in the logs.
	first := c.store()
	c.checkFound(first)
	c.command("erase")
	c.must(c.findCompressed(first))
	c.must(c.Balance(c.ctx))
	if !slices.ContainsFunc(first.spread, func(s *baton.Session) bool { return c.cellOf(s) == "b" }) {
		t.Fatal("no session has moved")
	}
	second := c.store()
	c.checkFound(second)
	if !second.crossed {
		t.Fatal("no message has gone to another cell")
	}

	down := c.Node("n3")
	c.SetUnreachable(down.Name, true)
	down.Process.Kill()
	c.awaitFailover(down)
	first.delete()
	second.delete()
	markers := slices.Concat(first.markers, second.markers)

	out, code := c.tryCommand("erase")
	if code != 3 || !strings.Contains(out, "n3: down") || !strings.Contains(out, "deleted data remains on n3:") {
		t.Fatalf("baton erase exits %d while n3 is down:\n%s", code, out)
	}
	running := slices.DeleteFunc(slices.Clone(c.Nodes), func(n *localcluster.Node) bool { return n == down })
	if err := c.findRemains(markers, running...); err != nil {
		t.Fatal(err)
	}
	if c.findRemains(markers, down) == nil {
		t.Fatal("the node that is down has no marker")
	}

	c.must(c.StartNode(down))
	c.SetUnreachable(down.Name, false)
	c.awaitErased(down)
	c.must(c.findRemains(markers, c.Nodes...))
	stopLoad()
	live.check()
	c.command("verify", "--once")
	t.Logf("%d markers have left all files", len(markers))
}

// TestDeadline leaves the erasure to an idle cluster.
func TestDeadline(t *testing.T) {
	c := startCluster(t)
	live := c.storeLiveData()
	b := c.store()
	b.beginRestore("value of an abandoned restore")
	c.checkFound(b)
	c.command("settings", "set", "erase-within=30s")
	c.await(func() error { return c.findCompressed(b) })

	b.delete()
	c.await(func() error { return c.findRemains(b.markers, c.Nodes...) })
	live.check()
	c.command("verify", "--once")
	t.Logf("%d markers have left all files", len(b.markers))
}

// checkFound checks that the search finds each marker of a batch, so that it could also find one that remains.
func (c *cluster) checkFound(b *batch) {
	c.t.Helper()
	files := c.files(c.Nodes...)
	for _, m := range b.markers {
		if !slices.ContainsFunc(files, func(f file) bool { return f.has(m) }) {
			c.t.Errorf("no file has the marker of the route %q before its erasure", m.route)
		}
	}
}

// findCompressed fails unless a table and a file of values each have a marker that only decompression reveals.
func (c *cluster) findCompressed(b *batch) error {
	files := c.files(c.Nodes...)
	for _, kind := range []string{".sst", ".blob"} {
		if !slices.ContainsFunc(
			files,
			func(f file) bool { return filepath.Ext(f.path) == kind && slices.ContainsFunc(b.markers, f.hides) },
		) {
			return fmt.Errorf("no %s file has a compressed marker", kind)
		}
	}
	return nil
}

// findRemains returns an error that lists the markers in the files of some nodes, or nil.
func (c *cluster) findRemains(markers []marker, nodes ...*localcluster.Node) error {
	paths := map[string][]string{}
	for _, f := range c.files(nodes...) {
		for _, m := range markers {
			if f.has(m) {
				name := m.route + " (" + m.token + ")"
				paths[name] = append(paths[name], strings.TrimPrefix(f.path, c.Dir+"/"))
			}
		}
	}
	if len(paths) == 0 {
		return nil
	}
	var lines []string
	for _, name := range slices.Sorted(maps.Keys(paths)) {
		lines = append(lines, fmt.Sprintf("%s: %s, and %d more", name, paths[name][0], len(paths[name])-1))
	}
	return fmt.Errorf("deleted data remains:\n%s", strings.Join(lines, "\n"))
}

// awaitFailover waits until other nodes have the sessions of a node that is down.
func (c *cluster) awaitFailover(down *localcluster.Node) {
	c.t.Helper()
	c.await(func() error {
		st, err := c.Status(c.ctx)
		for _, n := range st.Nodes {
			if n.Name == down.Name && n.State == "fenced" && n.Sessions == 0 {
				return nil
			}
		}
		return fmt.Errorf("%s is not fenced: %v", down.Name, err)
	})
}

// awaitErased waits until a node reports that it has completed the newest erasure of its cell.
func (c *cluster) awaitErased(node *localcluster.Node) {
	c.t.Helper()
	c.await(func() error {
		st, err := c.Status(c.ctx)
		var newest, erased uint64
		for _, n := range st.Nodes {
			if c.Node(n.Name).Cell == node.Cell {
				newest = max(newest, n.Storage.Erasure.SweptIndex)
			}
			if n.Name == node.Name {
				erased = n.Storage.Erasure.Erased
			}
		}
		if newest == 0 || erased < newest {
			return fmt.Errorf("%s has erased up to %d of %d: %v", node.Name, erased, newest, err)
		}
		return nil
	})
}

// startLoad increments some counters. The function that it returns ends that, and checks that each call has counted once.
func (c *cluster) startLoad() (stop func()) {
	var load errgroup.Group
	stopped := make(chan struct{})
	for range 4 {
		s := c.open()
		load.Go(func() error {
			for want := int64(1); ; want++ {
				if n, _, err := s.Incr(c.ctx, "n", 1); err != nil || n != want {
					return fmt.Errorf("call %d of %s returned %d, %v", want, s.ID(), n, err)
				}
				select {
				case <-stopped:
					return nil
				case <-time.After(50 * time.Millisecond):
				}
			}
		})
	}
	return func() {
		close(stopped)
		c.must(load.Wait())
	}
}

// liveData is data that no erasure may remove.
type liveData struct {
	*cluster
	session *baton.Session
	value   string
	reply   response
}

func (c *cluster) storeLiveData() liveData {
	d := liveData{cluster: c, session: c.open(), value: strings.Repeat(newMarker("live").text(), 50)}
	c.put(d.session, "a", d.value)
	c.call(d.session, "append", input{Value: d.value})
	_, err := c.dialRedis().Do("SET", "live", d.value)
	c.must(err)
	d.reply = d.callWithKey()
	return d
}

func (d liveData) callWithKey() response {
	return d.request(http.MethodPost, d.session.ID()+"/calls/reply", "live", `{"value":"`+d.value+`"}`)
}

func (d liveData) check() {
	d.t.Helper()
	value, err := d.session.Get(d.ctx, "a")
	d.must(err)
	item, err := method("first").Query(d.ctx, d.session, input{})
	d.must(err)
	redisValue, err := d.dialRedis().Do("GET", "live")
	d.must(err)
	for name, got := range map[string]string{"key": string(value.Value), "item": item, "Redis key": redisValue} {
		if !strings.Contains(got, d.value) {
			d.t.Errorf("the live %s is %q", name, got)
		}
	}
	if again := d.callWithKey(); !again.replayed || again.body != d.reply.body {
		d.t.Errorf("a retry with an idempotency key gets %+v, want the first reply", again)
	}
}
