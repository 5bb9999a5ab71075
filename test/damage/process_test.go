package damage_test

import (
	"context"
	"fmt"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/lab/localcluster"
	"github.com/baton-cluster/baton/test/damage"
	"github.com/baton-cluster/baton/test/rig"
)

type cluster struct {
	*localcluster.Cluster
	t       *testing.T
	ctx     context.Context
	session *baton.Session
}

// TestEachKindOfFile runs the story of TestDamagedVoter in test/sim on real processes, once for each kind of file.
func TestEachKindOfFile(t *testing.T) {
	if testing.Short() {
		t.Skip("takes minutes: make test-long")
	}
	bin := filepath.Join(t.TempDir(), "baton")
	if out, err := exec.Command("go", "build", "-o", bin, "../../cmd/baton").CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 15*time.Minute)
	defer cancel()
	nodes, err := localcluster.New(bin, "", 0)
	rig.Must(t, err)
	defer nodes.Close()
	nodes.SetProfile("wan") // the machine may be busy
	rig.Must(t, nodes.Run(ctx))
	client, err := baton.Dial(ctx, baton.ClientConfig{Addrs: nodes.UserAddrs(0), PKI: nodes.PKI})
	rig.Must(t, err)
	defer client.Close()
	c := &cluster{Cluster: nodes, t: t, ctx: ctx}
	c.session, err = client.Open(ctx, baton.OpenOptions{TTL: time.Hour})
	rig.Must(t, err)
	ways := slices.DeleteFunc(slices.Clone(damage.Ways), func(w damage.Way) bool { return w.InPlace })
	for i, file := range damage.Files {
		way := ways[i%len(ways)]
		waited := c.loseFile(c.Nodes[i%3], c.Nodes[(i+1)%3], c.Nodes[(i+2)%3], file, way)
		t.Logf("%s, %s: nothing is lost; the cluster waited for the intact node: %v", file.Name, way.Name, waited)
	}
}

// loseFile commits a write without the lagging node, kills all nodes and damages the victim's file. The intact node starts last.
func (c *cluster) loseFile(victim, lagging, intact *localcluster.Node, file damage.File, way damage.Way) (waited bool) {
	dir := filepath.Join(c.Dir, victim.Name)
	for _, err := file.Find(dir); err != nil; _, err = file.Find(dir) { // until there are two segments, or a snapshot
		_, err = c.session.Put(c.ctx, "filler", make([]byte, 900_000))
		rig.Must(c.t, err)
	}
	rig.Must(c.t, lagging.Process.Terminate(time.Minute))
	want, _, err := c.session.Incr(c.ctx, "n", 1)
	rig.Must(c.t, err)
	victim.Process.Kill()
	intact.Process.Kill()
	path, err := file.Find(dir)
	rig.Must(c.t, err)
	rig.Must(c.t, way.Apply(path))

	rig.Must(c.t, c.StartNode(victim))
	rig.Must(c.t, c.StartNode(lagging))
	for said := ""; !waited && !strings.HasPrefix(said, "leader n"); time.Sleep(100 * time.Millisecond) {
		st, err := c.Status(c.ctx)
		said = fmt.Sprint("leader ", st.Leader, ", ", err)
		waited = strings.Contains(said, "waits for a majority of intact voters") && strings.Contains(said, intact.Mgmt)
		if c.ctx.Err() != nil || victim.Process.Ended() {
			c.t.Fatalf("%s, %s: status says %s\n%s", file.Name, way.Name, said, victim.Process.Tail(10))
		}
	}
	rig.Must(c.t, c.StartNode(intact))
	rig.Must(c.t, c.WaitHealthy(c.ctx, 2*time.Minute))
	if got, _, err := c.session.Incr(c.ctx, "n", 1); err != nil || got != want+1 {
		c.t.Fatalf("%s, %s: the count after %d is %d, %v", file.Name, way.Name, want, got, err)
	}
	return waited
}
