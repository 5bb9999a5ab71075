package testcluster

import (
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/baton-cluster/baton/lab/localcluster"
	"github.com/baton-cluster/baton/server"
	"github.com/baton-cluster/baton/test/rig"
)

// processes runs each node as a process of cmd/baton.
type processes struct{ local *localcluster.Cluster }

func startProcesses(t testing.TB, opts Options) *Cluster {
	t.Helper()
	if opts.Size != 0 || opts.Mux != nil || opts.Edit != nil {
		t.Fatal("Size, Mux and Edit apply only to nodes in the test's process")
	}
	program := filepath.Join(t.TempDir(), "baton")
	if out, err := exec.Command("go", "build", "-ldflags=-s -w", "-o", program, "github.com/baton-cluster/baton/cmd/baton").
		CombinedOutput(); err != nil {
		t.Fatalf("building cmd/baton: %v\n%s", err, out)
	}
	local, err := localcluster.New(program, t.TempDir(), 0)
	rig.Must(t, err)
	rig.KeepLogs(t, local.Dir)
	t.Cleanup(local.Close)
	local.KeepPlacement()
	rig.Must(t, local.Run(rig.Context(t)))
	return &Cluster{
		Options: opts, Dir: local.Dir, PKI: local.PKI, Mgmt: local.MgmtAddrs(), User: local.UserAddrs(0),
		Nodes: make([]*server.Node, len(local.Nodes)), t: t, processes: &processes{local},
	}
}

// start returns before the nodes serve.
func (p *processes) start(nodes []int) error {
	for _, i := range nodes {
		if err := p.local.StartNode(p.local.Nodes[i]); err != nil {
			return err
		}
	}
	return nil
}

func (p *processes) kill(nodes []int) {
	for _, i := range nodes {
		p.local.Nodes[i].Process.Kill()
	}
}
