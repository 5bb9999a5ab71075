package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/lab/localcluster"
	"github.com/baton-cluster/baton/pki"
)

// patience bounds each wait for the cluster.
const patience = 10 * time.Minute

// trial is one run.
type trial struct {
	options
	watch  *watch
	nodes  *localcluster.Cluster
	client *baton.Client
	filled bool
}

func (t *trial) close() {
	if t.client != nil {
		_ = t.client.Close()
	}
	if t.nodes != nil {
		t.watch.sample()
		t.nodes.Close()
	}
	t.client, t.nodes = nil, nil
}

// prepare prepares a cluster in a subdirectory.
func (t *trial) prepare(name string) (err error) {
	if t.nodes, err = localcluster.New("", filepath.Join(t.dir, name), 0); err != nil {
		return err
	}
	t.nodes.AddFlags("--set", "sleep-after=10s")
	t.nodes.SetProfile("wan") // all processes share a machine, which they keep busy
	if t.memoryMiB > 0 {
		t.nodes.AddFlags("--memory-limit", fmt.Sprint(t.memoryMiB, "MiB"))
	}
	return nil
}

// startNodes starts the nodes that do not run, and waits until the cluster is healthy.
func (t *trial) startNodes(ctx context.Context) error {
	for _, n := range t.nodes.Nodes {
		if n.Process == nil || n.Process.Ended() {
			if err := t.nodes.StartNode(n); err != nil {
				return err
			}
			t.watch.add(n.Name, n.Process.PID())
			t.nodes.SetUnreachable(n.Name, false)
		}
	}
	return t.nodes.WaitHealthy(ctx, patience)
}

func (t *trial) dial(ctx context.Context) (err error) {
	if t.client != nil {
		_ = t.client.Close()
	}
	t.client, err = baton.Dial(
		ctx,
		baton.ClientConfig{Addrs: t.nodes.UserAddrs(0), PKI: t.nodes.PKI, RequestTimeout: 2 * time.Minute, NoStandby: true},
	)
	return err
}

func (t *trial) start(ctx context.Context) error {
	if err := t.prepare("first"); err != nil {
		return err
	}
	if err := t.startNodes(ctx); err != nil {
		return err
	}
	if err := t.restart(ctx, t.nodes.Nodes[2]); err != nil { // to compare with
		return err
	}
	return t.dial(ctx)
}

// await polls the cluster's status until done returns true.
func (t *trial) await(ctx context.Context, done func(admin.Status) bool) error {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	for ctx.Err() == nil {
		if st, err := t.nodes.Status(ctx); err == nil && done(st) {
			return nil
		}
		time.Sleep(500 * time.Millisecond)
	}
	return ctx.Err()
}

func (t *trial) wake(ctx context.Context) error {
	if err := t.readSome(ctx, min(max(t.sessions/10, 1), 100_000)); err != nil {
		return err
	}
	return t.await(ctx, func(st admin.Status) bool { return st.Sessions.Asleep == st.Sessions.Total })
}

func (t *trial) kill(n *localcluster.Node) {
	t.watch.sample()
	t.nodes.SetUnreachable(n.Name, true)
	n.Process.Kill()
}

// restart kills a node, starts it again, and reports how long that took.
func (t *trial) restart(ctx context.Context, n *localcluster.Node) error {
	before, err := t.nodes.Status(ctx)
	if err != nil {
		return err
	}
	t.kill(n)
	killed := time.Now()
	if err := t.startNodes(ctx); err != nil {
		return err
	}
	took := time.Since(killed)
	after, err := t.nodes.Status(ctx)
	logf("the cluster was healthy %s after the kill of %s (the leader: %v), which has used %s of a processor; %d entries meanwhile",
		took.Round(10*time.Millisecond), n.Name, before.Leader == n.Name, n.Process.CPU(), after.AppliedIndex-before.AppliedIndex)
	return err
}

func (t *trial) killEach(ctx context.Context) (err error) {
	for i := 0; i < len(t.nodes.Nodes) && err == nil; i++ {
		err = t.restart(ctx, t.nodes.Nodes[i])
	}
	return err
}

// underLoad runs fn while clients count in some sessions, and then checks that each acknowledged call has counted once.
func (t *trial) underLoad(ctx context.Context, fn func() error) error {
	g, ctx := errgroup.WithContext(ctx)
	done := make(chan struct{})
	for i := range min(t.sessions, 8) {
		g.Go(func() error { return t.count(ctx, smallID(i), done) })
	}
	time.Sleep(2 * time.Second)
	err := fn()
	close(done)
	return errors.Join(err, g.Wait())
}

func (t *trial) count(ctx context.Context, id string, done <-chan struct{}) error {
	s, err := t.client.Resume(ctx, id, secretOf(id))
	if err != nil {
		return err
	}
	last, _, err := s.Incr(ctx, "count", 1)
	for ; err == nil; last++ {
		select {
		case <-done:
			return s.Detach(ctx)
		case <-time.After(10 * time.Millisecond):
		}
		var n int64
		if n, _, err = s.Incr(ctx, "count", 1); err == nil && n != last+1 {
			err = fmt.Errorf("%s has counted %d after %d", id, n, last)
		}
	}
	return err
}

func (t *trial) killAll(ctx context.Context) error {
	return t.underLoad(ctx, func() error {
		for _, n := range t.nodes.Nodes {
			t.kill(n)
		}
		return t.startNodes(ctx)
	})
}

// replaceNode lets n4 take the place of n1, so that the later steps check its copy.
func (t *trial) replaceNode(ctx context.Context) error {
	old := t.nodes.Nodes[0]
	ports, err := localcluster.FindPorts(0)
	if err := errors.Join(err, pki.Issue(t.nodes.PKI, "n4", []string{localcluster.Host})); err != nil {
		return err
	}
	dir := t.nodes.Dir
	n := &localcluster.Node{
		Name: "n4",
		User: localcluster.HostPort(ports[0].User),
		Mgmt: localcluster.HostPort(ports[0].Mgmt),
		Log:  filepath.Join(dir, "n4.log"),
	}
	n.Args = append(
		slices.Clone(old.Args),
		"--name",
		n.Name,
		"--data",
		filepath.Join(dir, n.Name),
		"--user-addr",
		n.User,
		"--mgmt-addr",
		n.Mgmt,
		"--bootstrap-expect",
		"0",
	)
	t.nodes.Nodes = append(t.nodes.Nodes, n)
	err = t.underLoad(ctx, func() error {
		if err := t.nodes.StartNode(n); err != nil {
			return err
		}
		t.watch.add(n.Name, n.Process.PID())
		if err := t.await(ctx, func(st admin.Status) bool { return st.Healthy && len(st.Nodes) == 4 }); err != nil {
			return fmt.Errorf("%w: %s", err, n.ExitReason())
		}
		logf("n4 has caught up")
		return t.command(ctx, "leave", old.Name)
	})
	t.kill(old)
	t.nodes.Nodes = t.nodes.Nodes[1:]
	return errors.Join(err, os.RemoveAll(filepath.Join(dir, old.Name)), t.nodes.WaitHealthy(ctx, patience), t.dial(ctx))
}

// command runs a command of baton against the cluster, under the same limit of memory as the nodes.
func (t *trial) command(ctx context.Context, args ...string) error {
	cmd := exec.CommandContext(ctx, "/proc/self/exe", args...)
	cmd.Env = append(
		os.Environ(),
		"BATON_PKI="+t.nodes.PKI,
		"BATON_ADDR="+strings.Join(t.nodes.MgmtAddrs(), ","),
		"BATON_TIMEOUT="+timeLimit.String(),
	)
	cmd.Stdout, cmd.Stderr = os.Stdout, os.Stderr
	if err := cmd.Start(); err != nil {
		return err
	}
	t.watch.add("baton "+args[0], cmd.Process.Pid)
	return cmd.Wait()
}

func (t *trial) verify(ctx context.Context) error {
	return errors.Join(t.command(ctx, "verify", "--deep"), t.command(ctx, "status"))
}

func (t *trial) restore(ctx context.Context) error {
	file, first := filepath.Join(t.dir, "backup"), t.nodes.Dir
	if err := t.command(ctx, "snapshot", "save", file); err != nil {
		return err
	}
	logf("the backup is saved")
	t.close()
	if err := errors.Join(os.RemoveAll(first), t.prepare("second")); err != nil {
		return err
	}
	n := t.nodes.Nodes[0]
	args := []string{"snapshot", "restore", file, "--data", filepath.Join(t.nodes.Dir, n.Name), "--name", n.Name, "--mgmt-addr", n.Mgmt}
	if err := t.command(ctx, args...); err != nil {
		return err
	}
	logf("the backup is restored; two empty nodes join")
	t.nodes.AddFlags("--bootstrap-expect", "0")
	if err := t.startNodes(ctx); err != nil {
		return err
	}
	return errors.Join(t.command(ctx, "verify"), t.dial(ctx))
}
