package main

import (
	"context"
	"crypto/rand"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/internal/wire/kv"
	"github.com/baton-cluster/baton/lab/localcluster"
	"github.com/baton-cluster/baton/test/bench/harness"
)

const (
	memoryLimitMiB = 512
	// honestHost is the address of the honest page, which no flood has.
	honestHost = "127.0.2.1"
)

// measureFloods sends each flood to one node of a cluster, and reports that node's peak memory and how an honest page fares.
// It fails if the memory reaches the node's limit, or the page cannot log in and write.
func measureFloods(ctx context.Context, r *harness.Run) error {
	nodes, err := localcluster.New(*binary, "", 0)
	if err != nil {
		return err
	}
	defer nodes.Close()
	c := &cluster{Cluster: nodes}
	ports, err := c.startForFloods(ctx)
	if err != nil {
		return err
	}
	if slices.Contains(*flooding, eachFlood) {
		*flooding = floodNames()
	}
	for _, name := range *flooding {
		turn := func(ctx context.Context) (harness.Figures, error) { return c.flood(ctx, name, ports, r.Duration) }
		if err := r.CompareOnce(ctx, name, harness.Side{Name: "flooded", Turn: turn}); err != nil {
			return err
		}
	}
	return nil
}

// startForFloods starts the nodes, and returns the addresses of the first one's ports, in the order of the constants of port.
func (c *cluster) startForFloods(ctx context.Context) (ports []string, _ error) {
	spare, err := localcluster.FindPorts(0)
	if err != nil {
		return nil, err
	}
	passwordFile := filepath.Join(c.Dir, "redis-password")
	if err := os.WriteFile(passwordFile, []byte(rand.Text()), 0o600); err != nil {
		return nil, err
	}
	n := c.Nodes[0]
	ports = []string{n.User, n.Mgmt, localcluster.HostPort(spare[0].User), localcluster.HostPort(spare[0].Mgmt)}
	c.AddFlags("--set", "auth=tokens", "--web", "--memory-limit", fmt.Sprint(memoryLimitMiB, "MiB"))
	n.Args = append(n.Args, "--redis", ports[redisPort], "--redis-password-file", passwordFile, "--http", ports[httpPort])
	if !*plain {
		n.Args = append(n.Args, "--web-cert", filepath.Join(c.PKI, "n1.crt"), "--web-key", filepath.Join(c.PKI, "n1.key"))
	}
	if err := c.Run(ctx); err != nil {
		return nil, err
	}
	c.admin, err = admin.Dial(ctx, admin.Config{Addrs: c.MgmtAddrs(), PKI: c.PKI})
	return ports, err
}

// flood runs one flood for a time.
func (c *cluster) flood(ctx context.Context, name string, ports []string, d time.Duration) (harness.Figures, error) {
	self, err := os.Executable()
	if err != nil {
		return nil, err
	}
	during, stop := context.WithTimeout(ctx, d)
	defer stop()
	cmd := exec.CommandContext(
		during,
		"nice",
		"-n",
		fmt.Sprint(*floodNice),
		self,
		"--attack",
		strings.Join(ports, ","),
		"--flood",
		name,
		"--pki",
		c.PKI,
		"--addresses",
		fmt.Sprint(*sources),
		"--connections",
		fmt.Sprint(*floodConns),
		fmt.Sprintf("--plain=%v", *plain),
	)
	cmd.Stderr = os.Stderr
	cmd.Env = append(os.Environ(), "QUIC_GO_DISABLE_RECEIVE_BUFFER_WARNING=true")
	if _, err := cmd.StdinPipe(); err != nil { // the flood ends with its input
		return nil, err
	}
	if err := cmd.Start(); err != nil {
		return nil, err
	}
	defer func() { _ = cmd.Wait() }() // it is killed at the end
	var peakKB, failures int
	var logins harness.Histogram
	var jobs errgroup.Group
	jobs.Go(func() error {
		for harness.Sleep(during, 20*time.Millisecond) == nil {
			kB, err := harness.ResidentMemory(c.Nodes[0].Process.PID())
			if err != nil {
				return fmt.Errorf("the node has ended: %w", err)
			}
			peakKB = max(peakKB, kB)
		}
		return nil
	})
	jobs.Go(func() error {
		for harness.Sleep(during, 100*time.Millisecond) == nil {
			begun := time.Now()
			failed, err := c.visitUntilServed(ctx)
			if err != nil {
				return fmt.Errorf("the honest page was not served: %w", err)
			}
			failures += failed
			logins.Record(time.Since(begun))
		}
		return nil
	})
	if err := jobs.Wait(); err != nil {
		return nil, err
	}
	if peakKB >= memoryLimitMiB<<10 {
		return nil, fmt.Errorf("the node has needed %d MiB", peakKB>>10)
	}
	return harness.Figures{
		{Name: "peak_mib", Value: float64(peakKB >> 10)}, {Name: "visits", Value: float64(logins.Count())},
		{Name: "failed_attempts", Value: float64(failures)},
		{Name: "visit_p50_us", Value: float64(logins.Percentile(50))}, {Name: "visit_max_us", Value: float64(logins.Percentile(100))},
	}, nil
}

// visitUntilServed repeats a visit for up to ten seconds, as a page does, and returns how many attempts have failed.
func (c *cluster) visitUntilServed(ctx context.Context) (failures int, err error) {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	for ; ; failures++ {
		if err = c.visit(ctx); err == nil || harness.Sleep(ctx, 100*time.Millisecond) != nil {
			return failures, err
		}
		fmt.Fprintln(os.Stderr, "a visit has failed:", err)
	}
}

// visit connects a new page to the flooded node, logs in, and writes.
func (c *cluster) visit(ctx context.Context) error {
	page, err := logIn(ctx, c.admin, source{host: honestHost, target: c.Nodes[0].User}, "ada")
	if err != nil {
		return err
	}
	defer page.Close()
	put := &wire.Request{Seq: 1, Attempt: 1, Method: kv.MethodPut, Payload: kv.EncodeFields([]byte("k"), []byte("v"))}
	if err := page.send(&wire.ClientFrame{Kind: &wire.ClientFrame_Request{Request: put}}); err != nil {
		return err
	}
	f, err := page.await(func(f *wire.ServerFrame) bool { return f.GetResponse() != nil })
	if code := f.GetResponse().GetCode(); err == nil && code != wire.Code_OK {
		err = fmt.Errorf("the write has failed with %v", code)
	}
	if err == nil {
		err = page.send(&wire.ClientFrame{Kind: &wire.ClientFrame_Close{Close: &wire.CloseReq{}}})
	}
	return err
}
