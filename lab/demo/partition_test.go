package demo

import (
	"context"
	"os/exec"
	"path/filepath"
	"slices"
	"testing"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/lab/checker"
	"github.com/baton-cluster/baton/lab/localcluster"
	"github.com/baton-cluster/baton/lab/workload"
	_ "github.com/baton-cluster/baton/server" // so that go test reuses no cached result after a change to the nodes
	"github.com/baton-cluster/baton/test/rig"
)

// TestPartitions checks P1 to P4 on three real nodes. Clients write through each node, while first an owner that follows
// and then the leader is cut off and healed.
func TestPartitions(t *testing.T) {
	if !localcluster.CanPartition {
		t.Skip("the proxies need the loopback addresses of Linux")
	}
	program := filepath.Join(t.TempDir(), "baton")
	if out, err := exec.Command("go", "build", "-ldflags=-s -w", "-o", program, "../../cmd/baton").CombinedOutput(); err != nil {
		t.Fatalf("building cmd/baton: %v\n%s", err, out)
	}
	cluster, err := newCluster(program)
	rig.Must(t, err)
	defer cluster.Close()
	cluster.KeepPlacement()
	ctx, cancel := context.WithTimeout(t.Context(), demoTimeout)
	defer cancel()
	rig.Must(t, cluster.Run(ctx))

	d := &demo{cluster: cluster, ledger: checker.NewLedger(), mover: &mover{}, recorder: newRecorder(cluster)}
	d.progress = newProgress(nil, false, d.ledger)
	defer d.progress.close()
	d.load = workload.NewLoad(d.ledger)
	defer d.load.Close()
	rig.Must(t, d.load.Open(ctx, cluster, 12))
	d.load.Run(1)

	for _, leader := range []bool{false, true} {
		n, err := d.waitForVictim(ctx, leader)
		rig.Must(t, err)
		d.cutOffWithReader(ctx, t, n)
		cluster.Heal(n)
		rig.Must(t, cluster.WaitHealthy(ctx, healthyTimeout))
	}

	d.recorder.close()
	if !d.load.Stop(settleTimeout) {
		t.Error("calls are still pending")
	}
	if out := d.checkOutcome(ctx, true); !out.OK || out.Unacked > 0 || out.Failovers == 0 {
		t.Errorf("%d failed calls, %d failovers, violations: %q", out.Unacked, out.Failovers, out.Violations)
	}
}

// cutOffWithReader cuts a node off, and waits until its sessions are served again. One idle client stays at the node,
// and then reads what another client has written at the new owner. Only its lease keeps the node from answering.
func (d *demo) cutOffWithReader(ctx context.Context, t *testing.T, n *localcluster.Node) {
	dial := func(noStandby bool) *baton.Client {
		addrs := d.cluster.UserAddrs(slices.Index(d.cluster.Nodes, n))
		c, err := baton.Dial(ctx, baton.ClientConfig{Addrs: addrs, PKI: d.cluster.PKI, NoStandby: noStandby, RequestTimeout: demoTimeout})
		rig.Must(t, err)
		t.Cleanup(func() { _ = c.Close() })
		return c
	}
	reader, err := dial(true).Open(ctx, baton.OpenOptions{Shared: true})
	rig.Must(t, err)
	writer, err := dial(false).Resume(ctx, reader.ID(), reader.Secret())
	rig.Must(t, err)
	rig.Await(t, "the reader is at "+n.Name, func() error {
		if reader.Owner().Name == n.Name {
			return nil
		}
		return d.cluster.WithAdmin(ctx, func(ctx context.Context, a *admin.Client) error {
			_, err := a.Migrate(ctx, admin.MigrateRequest{Session: reader.ID(), To: n.Name})
			return err
		})
	})

	outage := d.recordOutage(n)
	d.cluster.CutOff(n)
	_, err = writer.Put(ctx, "k", []byte("new"))
	rig.Must(t, err)
	got, err := reader.Get(ctx, "k")
	rig.Must(t, err)
	if string(got.Value) != "new" {
		t.Errorf("%s has answered a read with %q, after another owner had acknowledged a write", got.Owner, got.Value)
	}
	d.waitServed(ctx, outage)
}
