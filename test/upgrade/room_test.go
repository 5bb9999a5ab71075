package upgrade_test

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/internal/lab/localcluster"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/test/rig"
)

// A cluster without room refuses some writes. Both builds must decide alike, or their replicas would differ.

const (
	volumeBytes = 512 << 20
	// lowFreeBytes is below the reserve of such a volume, and above its floor.
	lowFreeBytes = 52 << 20
	// bulkSessions have half a megabyte each.
	bulkSessions = 40
	bulkBytes    = bulkSessions << 19
)

// largeValue is more than a leader accepts while its cell is short of disk.
var largeValue = `"` + strings.Repeat("x", 8<<10) + `"`

// attempts are the requests that each session gets while there is no room, in order. The session has the keys "small",
// "large", "n" and "tiny".
//
// The increment without a key has a session of its own, which no node has called before. If a node must send a refused call
// twice, the session keeps the refusal as that call's reply (R2). The node's next call releases that reply, which frees more
// bytes than such an increment adds. Each other attempt that follows a refusal either adds more than that, or frees bytes.
var attempts = []struct {
	name, method, path, body string
	keyed                    bool
}{
	{"small overwrite", http.MethodPut, "/keys/small", "2", false},
	{"large overwrite", http.MethodPut, "/keys/large", strings.ReplaceAll(largeValue, "x", "y"), false},
	{"smaller large overwrite", http.MethodPut, "/keys/large", `"` + strings.Repeat("z", 6<<10) + `"`, false},
	{"keyed overwrite", http.MethodPut, "/keys/small", "3", true},
	{"increment", http.MethodPost, "-counter/keys/n/incr", "", false},
	{"keyed increment", http.MethodPost, "/keys/n/incr", "", true},
	{"growth", http.MethodPut, "/keys/new", largeValue, false},
	{"new session", http.MethodPut, "-new/keys/new?open", "1", false},
	{"keyed small delete", http.MethodDelete, "/keys/tiny", "", true},
	{"keyed large delete", http.MethodDelete, "/keys/large", "", true},
	{"keyed close", http.MethodDelete, "", "", true},
}

// outcomes has the code of each attempt, by name.
type outcomes map[string]string

// shortage takes a cluster's room away, and returns the function that gives it back.
type shortage func() (end func())

// roomTest is a cluster without other load.
type roomTest struct {
	*cluster
	release, next string
	client        *baton.Client
	level         uint32 // of the release
	rounds        int
}

func newRoomTest(t *testing.T, release, next string) *roomTest {
	ctx, cancel := context.WithTimeout(t.Context(), hangLimit)
	t.Cleanup(cancel)
	c := &roomTest{cluster: newCluster(ctx, t, release), release: release, next: next}
	c.AddFlags("--spread=false") // as the release knows it
	return c
}

// start runs the nodes, and stores the bulk sessions.
func (c *roomTest) start() {
	rig.Must(c.t, c.Run(c.ctx))
	c.level = c.status().FeatureLevel
	c.token = c.createToken(admin.APITokenRequest{Name: "upgrade", Prefix: "keyed-"})
	var err error
	c.client, err = baton.Dial(c.ctx, baton.ClientConfig{Addrs: c.UserAddrs(0), PKI: c.PKI})
	rig.Must(c.t, err)
	c.t.Cleanup(func() { _ = c.client.Close() })
	for i := range bulkSessions {
		value := make([]byte, bulkBytes/bulkSessions)
		_, _ = rand.Read(value) // it never fails
		c.store(fmt.Sprint("keyed-bulk-", i), "", map[string]string{"bulk": string(value)})
	}
}

// store opens a session at a node, with some keys.
func (c *roomTest) store(id, node string, keys map[string]string) {
	s, err := c.client.Open(c.ctx, baton.OpenOptions{ID: id, Node: node})
	rig.Must(c.t, err)
	for key, value := range keys {
		_, err := s.Put(c.ctx, key, []byte(value))
		rig.Must(c.t, err)
	}
	rig.Must(c.t, s.Detach(c.ctx))
}

func (c *roomTest) status() admin.Status {
	var st admin.Status
	c.await("the status", func() bool {
		var err error
		st, err = c.Status(c.ctx)
		return err == nil
	})
	return st
}

func (c *roomTest) storageOf(node *localcluster.Node) admin.Storage {
	nodes := c.status().Nodes
	return nodes[slices.IndexFunc(nodes, func(n admin.NodeStatus) bool { return n.Name == node.Name })].Storage
}

// request calls the HTTP API of a node until it has a definite outcome, and returns its code.
func (c *roomTest) request(n *localcluster.Node, method, path, body string, keyed bool) string {
	c.t.Helper()
	key := rand.Text()
	var code string
	c.await(method+" "+path, func() bool {
		req, err := http.NewRequestWithContext(c.ctx, method, "http://"+n.User+"/v1/sessions/"+path, strings.NewReader(body))
		rig.Must(c.t, err)
		req.Header.Set("Authorization", "Bearer "+c.token)
		if keyed {
			req.Header.Set("Idempotency-Key", key)
		}
		req.Close = true // nodes restart between the calls
		resp, err := http.DefaultClient.Do(req)
		rig.Must(c.t, err)
		defer resp.Body.Close()
		text, err := io.ReadAll(resp.Body)
		rig.Must(c.t, err)
		refusal := struct{ Code string }{"ok"}
		if resp.StatusCode >= http.StatusBadRequest {
			rig.Must(c.t, json.Unmarshal(text, &refusal))
		}
		code = refusal.Code
		return resp.StatusCode != http.StatusServiceUnavailable // as while a session leaves a low node
	})
	return code
}

// try makes all attempts during a shortage, through each node, on a session of each node. It checks that they have the
// same outcomes everywhere, and that the nodes have equal hashes.
func (c *roomTest) try(begin shortage, level uint32) outcomes {
	c.t.Helper()
	c.rounds++
	id := func(owner, gateway *localcluster.Node) string {
		return fmt.Sprintf("keyed-%d-%s-%s", c.rounds, owner.Name, gateway.Name)
	}
	for _, owner := range c.Nodes {
		for _, gateway := range c.Nodes {
			c.store(id(owner, gateway), owner.Name, map[string]string{"small": "1", "large": largeValue, "n": "1", "tiny": "1"})
			c.store(id(owner, gateway)+"-counter", owner.Name, map[string]string{"n": "1"})
		}
	}
	end := begin()
	got := outcomes{}
	for _, a := range attempts {
		for _, owner := range c.Nodes {
			for _, gateway := range c.Nodes {
				code := c.request(gateway, a.method, id(owner, gateway)+a.path, a.body, a.keyed)
				if first, ok := got[a.name]; ok && code != first {
					c.t.Errorf("%s: %s for %s, and %s for another session", a.name, code, id(owner, gateway), first)
				}
				got[a.name] = code
			}
		}
		c.verify(level) // now, because the close removes most of what could differ
	}
	end()
	return got
}

// tryWithBothBuilds runs try with a leader of each build. n1 and n2 run this build, and n3 the release.
func (c *roomTest) tryWithBothBuilds(begin shortage, want outcomes) {
	c.t.Helper()
	for _, leader := range c.Nodes[1:] {
		c.makeLeader(leader)
		got := c.try(func() func() {
			end := begin()
			if now := c.status().Leader; now != leader.Name {
				c.t.Fatalf("the leader is %s, want %s", now, leader.Name)
			}
			return end
		}, c.level)
		if !maps.Equal(got, want) {
			c.t.Errorf("with the leader %s:\n%v\nand with the release alone:\n%v", leader.Name, got, want)
		}
	}
}

// makeLeader moves the leadership to a node of the cluster of tryWithBothBuilds. A transfer cannot name its target, so
// the third node is stopped meanwhile.
func (c *roomTest) makeLeader(want *localcluster.Node) {
	for leader := c.status().Leader; leader != want.Name; leader = c.status().Leader {
		third := c.Nodes[slices.IndexFunc(c.Nodes, func(n *localcluster.Node) bool { return n != want && n.Name != leader })]
		c.SetUnreachable(third.Name, true)
		rig.Must(c.t, third.Process.Terminate(time.Minute))
		c.await("the leader "+want.Name, func() bool {
			if c.status().Leader == want.Name {
				return true
			}
			_ = c.WithAdmin(c.ctx, func(ctx context.Context, a *admin.Client) error { return a.TransferLeader(ctx) })
			return false
		})
		c.use(c.next)
		if third == c.Nodes[2] {
			c.use(c.release)
		}
		c.SetUnreachable(third.Name, false)
		rig.Must(c.t, c.Run(c.ctx))
	}
}

// goBackAndFinalize returns to the release, which must still decide as before, and then completes the upgrade.
func (c *roomTest) goBackAndFinalize(begin shortage, want outcomes) {
	c.t.Helper()
	c.restart(c.release, c.Nodes[:2]...)
	if got := c.try(begin, c.level); !maps.Equal(got, want) {
		c.t.Errorf("after the way back:\n%v\nand before the upgrade:\n%v", got, want)
	}
	c.restart(c.next, c.Nodes...)
	rig.Must(c.t, c.finalize())
	if got := c.try(begin, wire.FeatureLevel); !maps.Equal(got, want) {
		c.t.Errorf("after the finalization:\n%v\nand before the upgrade:\n%v", got, want)
	}
	run(c.t, ".", c.next, "erase", "--pki", c.PKI, "--addr", strings.Join(c.MgmtAddrs(), ","))
}

func (c *roomTest) expect(got outcomes, attempt, want string) {
	c.t.Helper()
	if got[attempt] != want {
		c.t.Errorf("%s: %s, want %s", attempt, got[attempt], want)
	}
}

func (c *roomTest) setDiskBudget(bytes uint64) {
	rig.Must(c.t, c.WithAdmin(c.ctx, func(ctx context.Context, a *admin.Client) error {
		_, err := a.SetLimits(ctx, admin.LimitsChange{DiskBudget: bytes})
		return err
	}))
}

func (c *roomTest) exhaustBudget() (end func()) {
	c.setDiskBudget(bulkBytes / 2)
	return func() { c.setDiskBudget(4 * bulkBytes) }
}

func upgradeWithExhaustedBudget(t *testing.T, release, next string) {
	c := newRoomTest(t, release, next)
	c.start()
	before := c.try(c.exhaustBudget, c.level)
	t.Logf("the release: %v", before)
	c.expect(before, "growth", "budget_exceeded")
	c.expect(before, "keyed small delete", "ok")

	c.restart(next, c.Nodes[:2]...)
	c.tryWithBothBuilds(c.exhaustBudget, before)
	c.goBackAndFinalize(c.exhaustBudget, before)
}

func (c *roomTest) dataOf(n *localcluster.Node) string { return filepath.Join(c.Dir, n.Name) }

// mountVolumes gives each node a small file system.
func (c *roomTest) mountVolumes() {
	for _, n := range c.Nodes {
		rig.Must(c.t, os.Mkdir(c.dataOf(n), 0o700))
		run(c.t, ".", "mount", "-t", "tmpfs", "-o", fmt.Sprint("mode=0700,size=", volumeBytes), "tmpfs", c.dataOf(n))
		c.t.Cleanup(func() { _ = exec.Command("umount", "--lazy", c.dataOf(n)).Run() })
	}
}

// lowDisks returns the shortage in which another program has nearly filled the volumes of some nodes.
func (c *roomTest) lowDisks(nodes ...*localcluster.Node) shortage {
	return func() func() {
		for _, n := range nodes {
			c.fillVolume(n)
		}
		// A node's status shows a low disk before the log has the node's report, from which on writes are refused.
		c.await("the shortage in the log", func() bool { return c.status().ShortOfDisk })
		return func() {
			for _, n := range nodes {
				rig.Must(c.t, os.Remove(c.fillerOf(n)))
				c.await("room on "+n.Name, func() bool { return !c.storageOf(n).DiskLow })
			}
			c.await("the end of the shortage in the log", func() bool { return !c.status().ShortOfDisk })
			rig.Must(c.t, c.WaitHealthy(c.ctx, time.Minute))
		}
	}
}

func (c *roomTest) fillerOf(n *localcluster.Node) string { return filepath.Join(c.dataOf(n), "filler") }

// fillVolume writes to a node's volume until the node reports a low disk. It also fills what the node frees meanwhile.
func (c *roomTest) fillVolume(n *localcluster.Node) {
	filler, err := os.Create(c.fillerOf(n))
	rig.Must(c.t, err)
	defer filler.Close()
	c.await("the low disk of "+n.Name, func() bool {
		for zeros := make([]byte, 1<<20); localcluster.DiskUsage(c.dataOf(n)) < volumeBytes-lowFreeBytes; {
			_, err := filler.Write(zeros)
			rig.Must(c.t, err)
		}
		return c.storageOf(n).DiskLow
	})
}

func upgradeWithLowDisk(t *testing.T, release, next string) {
	if os.Getenv("BATON_MOUNTS") == "" {
		t.Skip("NOT TESTED: a low disk needs a mount namespace. Run make test-upgrade on a Linux where `unshare -rm true` succeeds")
	}
	c := newRoomTest(t, release, next)
	c.SetProfile("lan") // the nodes of the profile local keep no ballast
	c.mountVolumes()
	c.start()
	short := c.lowDisks(c.Nodes[0], c.Nodes[2]) // a majority, and later a node of each build
	before := c.try(short, c.level)
	t.Logf("the release: %v", before)
	c.expect(before, "growth", "budget_exceeded")

	c.restart(next, c.Nodes[:2]...)
	if got := c.try(short, c.level); !maps.Equal(got, before) {
		t.Errorf("with both builds:\n%v\nand with the release alone:\n%v", got, before)
	}
	c.goBackAndFinalize(short, before)
}
