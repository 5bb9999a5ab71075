package cluster

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/baton-cluster/baton/cluster/datadir"
	"github.com/baton-cluster/baton/cluster/group"
	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/test/rig"
)

func emptyNode(i, expect int) *wire.FindResp {
	return &wire.FindResp{
		Node:   fmt.Sprintf("%016x", i),
		Name:   fmt.Sprint("n", i),
		Addr:   fmt.Sprint("h:", i),
		Empty:  true,
		Expect: uint32(expect),
	}
}

func TestFormation(t *testing.T) {
	t.Parallel()
	self := Config{ID: fmt.Sprintf("%016x", 2), Name: "n2", Advertise: "h:2", Expect: 3}
	alone, joiner := self, self
	alone.Expect, joiner.Expect = 1, 0
	for _, c := range []struct {
		name    string
		cfg     Config
		answers []*wire.FindResp
		silent  []string
		want    wire.Code // OK: it forms
	}{
		{"all are here", self, []*wire.FindResp{emptyNode(3, 3), emptyNode(1, 3)}, nil, wire.Code_OK},
		{"one is missing", self, []*wire.FindResp{emptyNode(1, 3)}, []string{"h:3"}, wire.Code_UNAVAILABLE},
		{"one more", self, []*wire.FindResp{emptyNode(1, 3), emptyNode(3, 3), emptyNode(4, 3)}, nil, wire.Code_OK},
		{"two more, and half of those named is silent", self, []*wire.FindResp{emptyNode(1, 3), emptyNode(3, 3), emptyNode(4, 3), emptyNode(5, 3)},
			[]string{"h:6", "h:7", "h:8", "h:9", "h:10"}, wire.Code_UNAVAILABLE},
		{"they expect another number", self, []*wire.FindResp{emptyNode(1, 3), emptyNode(3, 5)}, nil, wire.Code_BAD_REQUEST},
		{"a minority of those named is silent", self, []*wire.FindResp{emptyNode(1, 3), emptyNode(3, 3)}, []string{"h:4", "h:5"}, wire.Code_OK},
		{"half of those named is silent", self, []*wire.FindResp{emptyNode(1, 3), emptyNode(3, 3)}, []string{"h:4", "h:5", "h:6"}, wire.Code_UNAVAILABLE},
		{"one more only joins", self, []*wire.FindResp{emptyNode(1, 3), emptyNode(3, 3), emptyNode(4, 0)}, nil, wire.Code_OK},
		{"one only joins instead", self, []*wire.FindResp{emptyNode(1, 3), emptyNode(3, 0)}, nil, wire.Code_UNAVAILABLE},
		{"alone", alone, nil, nil, wire.Code_OK},
		{"alone beside a silent one", alone, nil, []string{"h:9"}, wire.Code_UNAVAILABLE},
		{"only ever joins", joiner, []*wire.FindResp{emptyNode(1, 0), emptyNode(3, 0)}, nil, wire.Code_UNAVAILABLE},
		{"only ever joins, at a wrong address", joiner, nil, []string{"h:9"}, wire.Code_UNAVAILABLE},
		{"one name twice", self, []*wire.FindResp{{Node: "x", Name: "n2", Empty: true, Expect: 3}}, nil, wire.Code_NAME_IN_USE},
	} {
		servers, err := selectFounders(c.cfg, c.answers, c.silent)
		if wire.CodeOf(err) != c.want {
			t.Errorf("%s: %v, want %v", c.name, err, c.want)
		}
		if err != nil && len(c.silent) > 0 && !strings.Contains(err.Error(), c.silent[0]) {
			t.Errorf("%s: the error does not name the silent address: %v", c.name, err)
		}
		if err == nil &&
			(len(servers) < c.cfg.Expect || !slices.IsSortedFunc(servers, func(a, b raft.Server) int { return strings.Compare(string(a.ID), string(b.ID)) })) {
			t.Errorf("%s: %v", c.name, servers)
		}
	}
}

// TestBootstrapVote drives one empty node's bootstrap vote: to one at a time, kept over a
// restart, and moved only when its holder cannot use it.
func TestBootstrapVote(t *testing.T) {
	t.Parallel()
	a, b, c := newTestNode(t, "a"), newTestNode(t, "b"), newTestNode(t, "c")
	t.Cleanup(func() { closeAll([]*testNode{a, b, c}) })
	// Each expects more nodes than there are, so none forms a cluster by
	// itself.
	for _, n := range []*testNode{a, b, c} {
		n.mustOpen(9, a.addr, b.addr, c.addr)
	}
	ctx := testCtx(t)
	ask := func(who *testNode, servers ...string) *wire.PledgeResp {
		t.Helper()
		var resp *wire.PledgeResp
		rig.Eventually(t, "an answer", func() bool {
			var err error
			resp, err = c.c.serveBootstrapVote(ctx, &wire.PledgeReq{Node: who.id.ID, Servers: servers, Level: wire.FeatureLevel})
			return err == nil
		})
		return resp
	}
	all := []string{a.id.ID, b.id.ID, c.id.ID}
	// a holds its own vote, as in a round of its own.
	if ok, _, err := a.c.record.GrantBootstrapVote(a.id.ID, all); !ok || err != nil {
		t.Fatal(ok, err)
	}
	if got := ask(a, all...); !got.GetGranted() {
		t.Fatalf("%v", got)
	}
	if got := ask(b, all...); got.GetGranted() || got.GetPledged() != a.id.ID {
		t.Errorf("voted twice: %v", got)
	}
	c.close()
	c.mustOpen(9, a.addr, b.addr)
	if got := ask(b, all...); got.GetGranted() || got.GetPledged() != a.id.ID {
		t.Errorf("after a restart: %v", got)
	}
	// a gives up without a word to c.
	if err := a.c.record.ReleaseBootstrapVote(a.id.ID); err != nil {
		t.Fatal(err)
	}
	if got := ask(b, all...); !got.GetGranted() {
		t.Errorf("a lapsed vote was kept: %v", got)
	}
	if got := ask(b); got.GetGranted() {
		t.Errorf("a release was granted: %v", got)
	}
	if to, _ := c.c.record.BootstrapVote(); to != "" {
		t.Errorf("still voting for %s", to)
	}
	_, err := c.c.serveBootstrapVote(
		ctx,
		&wire.PledgeReq{Node: b.id.ID, Servers: []string{b.id.ID}},
	)
	if wire.CodeOf(err) != wire.Code_BAD_REQUEST {
		t.Errorf("a vote for servers without us: %v", err)
	}
	_, err = c.c.serveBootstrapVote(ctx, &wire.PledgeReq{Node: b.id.ID, Servers: []string{b.id.ID, c.id.ID}})
	if wire.CodeOf(err) != wire.Code_WRONG_VERSION {
		t.Errorf("a vote for an older build: %v", err)
	}
}

// TestFirstNodeFormsItsClusterItself: a node that has none to join would not find a cluster that
// others formed with its vote.
func TestFirstNodeFormsItsClusterItself(t *testing.T) {
	t.Parallel()
	const other = "0000000000000001"
	for _, join := range [][]string{nil, {"h:2"}} {
		record, err := datadir.OpenRecord(t.TempDir())
		rig.Must(t, err)
		c := &Cluster{cfg: Config{ID: "0000000000000002", Advertise: "h:1", Expect: 1, Join: join}, record: record}
		c.group = group.New(group.Config{Clock: env.OSClock{}}, machine{})
		resp, err := c.serveBootstrapVote(
			t.Context(),
			&wire.PledgeReq{Node: other, Servers: []string{other, c.cfg.ID}, Level: wire.FeatureLevel},
		)
		if err != nil || resp.GetGranted() != (len(join) > 0) {
			t.Errorf("with %v to join: %v, %v", join, resp, err)
		}
	}
}

// TestNodesThatComeOneByOne: whatever the order and the pauses, one cluster.
func TestNodesThatComeOneByOne(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("takes long: make test-long")
	}
	var nodes []*testNode
	var addrs []string
	for i := range 3 {
		n := newTestNode(t, fmt.Sprint("n", i))
		nodes, addrs = append(nodes, n), append(addrs, n.addr)
	}
	t.Cleanup(func() { closeAll(nodes) })
	for _, n := range nodes {
		n.mustOpen(3, addrs...)
		rig.Eventually(t, "it has looked around", func() bool { return n.c.settled.lastError() != nil || n.c.inConfiguration() })
		// One restart before the cluster is there must not matter.
		n.close()
		n.mustOpen(3, addrs...)
	}
	waitReady(t, nodes...)
	sameState(t, nodes)
}

// TestMoreEmptyNodesThanExpected: five nodes that start at once and expect three form one
// cluster, and the other two join it.
func TestMoreEmptyNodesThanExpected(t *testing.T) {
	t.Parallel()
	var nodes []*testNode
	var addrs []string
	for i := range 5 {
		n := newTestNode(t, fmt.Sprint("n", i))
		nodes, addrs = append(nodes, n), append(addrs, n.addr)
	}
	t.Cleanup(func() { closeAll(nodes) })
	for _, n := range nodes {
		n.mustOpen(3, addrs...)
	}
	waitReady(t, nodes...)
	sameState(t, nodes)
	if got := len(nodes[0].c.Servers()); got != len(nodes) {
		t.Errorf("%d nodes are in the cluster, want %d", got, len(nodes))
	}
}

func TestConfigReportsAllFaults(t *testing.T) {
	t.Parallel()
	_, err := Open(t.Context(), Config{Profile: "moon", Expect: -1})
	if wire.CodeOf(err) != wire.Code_BAD_REQUEST {
		t.Fatal(err)
	}
	if _, err := Profile("moon").Timings(); wire.CodeOf(err) != wire.Code_BAD_REQUEST {
		t.Error(err)
	}
	for _, p := range []Profile{"", ProfileLocal, ProfileLAN, ProfileWAN} {
		if d, err := p.Timings(); err != nil || d.Lease > d.Heartbeat || d.Election < d.Heartbeat {
			t.Errorf("%q: %+v %v", p, d, err)
		}
	}
}
