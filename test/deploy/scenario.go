package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/lab/localcluster"
	"github.com/baton-cluster/baton/test/rig"
)

const (
	users = 12
	// The pauses between two calls of the hot session and of another session.
	hotThink, think = 2 * time.Millisecond, 200 * time.Millisecond
	// patience bounds each wait. It is a limit for hangs.
	patience = time.Minute
)

// faults names the planted faults.
type faults struct {
	SlowMethod  string `json:"slow_method"`
	HotSession  string `json:"hot_session"`
	CutSession  string `json:"cut_off_session"`
	CutIdentity string `json:"cut_off_identity"`
	CutMethod   string `json:"cut_off_method"`
	CutNode     string `json:"cut_off_node"`
}

// scenario is a cluster with its load.
type scenario struct {
	faults    faults
	cluster   *localcluster.Cluster
	httpAddrs []string
	clients   []*baton.Client

	load      errgroup.Group
	stopping  atomic.Bool
	slowCalls atomic.Uint64 // completed calls of the slow method
	hotCalls  atomic.Uint64 // completed calls of the hot session
}

func randomName(prefix string) string { return fmt.Sprintf("%s-%06x", prefix, rand.N(1<<24)) }

// startScenario chooses the faults, starts version v1 with a timing profile, and starts the load.
func startScenario(ctx context.Context, profile string) (_ *scenario, err error) {
	order := rand.Perm(len(methods))
	s := &scenario{faults: faults{
		SlowMethod: methods[order[0]], HotSession: randomName("cart"),
		CutSession: randomName("cart"), CutIdentity: randomName("user"), CutMethod: methods[order[1]],
	}}
	if s.cluster, err = localcluster.New("", "", 0); err != nil {
		return nil, err
	}
	s.faults.CutNode = s.cluster.Nodes[rand.N(localcluster.Size)].Name
	if err = s.startNodes(ctx, profile); err == nil {
		err = s.startLoad(ctx)
	}
	if err != nil {
		s.close()
		return nil, err
	}
	return s, nil
}

// freeAddrs returns n different TCP addresses that are free now.
func freeAddrs(n int) (addrs []string, err error) {
	for range n {
		addr, err := rig.FindAddr()
		if err != nil {
			return nil, err
		}
		addrs = append(addrs, addr)
	}
	return addrs, nil
}

func (s *scenario) startNodes(ctx context.Context, profile string) error {
	addrs, err := freeAddrs(2 * localcluster.Size)
	if err != nil {
		return err
	}
	s.httpAddrs = addrs[:localcluster.Size]
	s.cluster.SetProfile(profile)
	s.cluster.EnableWeb()
	for i, n := range s.cluster.Nodes {
		n.Args = append(n.Args, "--http", addrs[i], "--redis", addrs[localcluster.Size+i], "--set", "handler-timeout=10m")
		// The session of the hanging call must stay on its node.
		n.Args = append(n.Args, "--set", "spread=off")
		n.Args = append(
			n.Args,
			"--set",
			"backup-encrypt-to=none",
			"--set",
			"backup-to="+filepath.Join(s.cluster.Dir, "backups"),
		) // for the panel of backups
	}
	if err := errors.Join(os.Setenv(envVersion, "v1"), os.Setenv(envSlow, s.faults.SlowMethod)); err != nil {
		return err
	}
	return s.cluster.Run(ctx)
}

func (s *scenario) openSession(ctx context.Context, identity, id, node string) (*baton.Session, error) {
	c, err := baton.Dial(
		ctx,
		baton.ClientConfig{Addrs: s.cluster.UserAddrs(0), PKI: s.cluster.PKI, Credentials: baton.Token(identity), RequestTimeout: patience},
	)
	if err != nil {
		return nil, err
	}
	s.clients = append(s.clients, c)
	return c.Open(ctx, baton.OpenOptions{ID: id, Node: node})
}

// startLoad starts the users, and returns when the slow method and the hot session stand out.
func (s *scenario) startLoad(ctx context.Context) error {
	hotUser := rand.N(users)
	for i := range users {
		id := randomName("cart")
		if i == hotUser {
			id = s.faults.HotSession
		}
		session, err := s.openSession(ctx, randomName("user"), id, s.cluster.Nodes[i%localcluster.Size].Name)
		if err != nil {
			return err
		}
		s.load.Go(func() error { return s.callRepeatedly(ctx, session, i) })
	}
	return await(ctx, "the load runs", func() bool { return s.slowCalls.Load() >= 3 && s.hotCalls.Load() >= 50 })
}

// callRepeatedly calls the methods in turn, from the method with index next on. The hot session
// omits the slow method, so that the two faults are independent.
func (s *scenario) callRepeatedly(ctx context.Context, session *baton.Session, next int) error {
	hot := session.ID() == s.faults.HotSession
	for ; !s.stopping.Load(); next++ {
		method, pause := methods[next%len(methods)], think
		slow := method == s.faults.SlowMethod
		if hot && slow {
			continue
		}
		if _, err := session.Call(context.WithoutCancel(ctx), method, []byte("value")); err != nil {
			return fmt.Errorf("%s in %s: %w", method, session.ID(), err)
		}
		if slow {
			s.slowCalls.Add(1)
		} else if hot {
			s.hotCalls.Add(1)
			pause = hotThink
		}
		time.Sleep(pause)
	}
	return nil
}

// stopLoad waits for the pending calls, and returns the first error of any call.
func (s *scenario) stopLoad() error {
	s.stopping.Store(true)
	return s.load.Wait()
}

func (s *scenario) close() {
	s.stopping.Store(true)
	for _, c := range s.clients {
		_ = c.Close()
	}
	_ = s.load.Wait()
	s.cluster.Close()
}

// rollDeploy replaces the nodes with version v2, one at a time.
func (s *scenario) rollDeploy(ctx context.Context) error {
	if err := os.Setenv(envVersion, "v2"); err != nil {
		return err
	}
	for _, n := range s.cluster.Nodes {
		if n.Name == s.faults.CutNode {
			if err := s.drainDuringCall(ctx, n); err != nil {
				return err
			}
		}
		// For the node of the hanging call this is the second SIGTERM, which stops it at once.
		if err := n.Process.Terminate(patience); err != nil {
			return fmt.Errorf("stopping %s: %w: %s", n.Name, err, n.ExitReason())
		}
		if err := s.startAgain(ctx, n); err != nil {
			return err
		}
	}
	return nil
}

func (s *scenario) startAgain(ctx context.Context, n *localcluster.Node) error {
	if err := s.cluster.StartNode(n); err != nil {
		return err
	}
	return s.cluster.WaitHealthy(ctx, patience)
}

// drainDuringCall makes a call that hangs on n, and sends n SIGTERM. It returns when only the session
// of that call is left on n.
func (s *scenario) drainDuringCall(ctx context.Context, n *localcluster.Node) error {
	session, err := s.openSession(ctx, s.faults.CutIdentity, s.faults.CutSession, n.Name)
	if err != nil {
		return err
	}
	marker := filepath.Join(s.cluster.Dir, "call-hangs")
	s.load.Go(func() error {
		_, err := session.Call(context.WithoutCancel(ctx), s.faults.CutMethod, []byte(marker))
		return err
	})
	if err := await(ctx, "the call hangs", func() bool { _, err := os.Stat(marker); return err == nil }); err != nil {
		return err
	}
	if err := n.Process.Signal(syscall.SIGTERM); err != nil {
		return err
	}
	return await(ctx, "the other sessions have moved", func() bool {
		st, _ := s.cluster.Status(ctx)
		return slices.ContainsFunc(st.Nodes, func(row admin.NodeStatus) bool {
			return row.Name == n.Name && row.State == "draining" && row.Sessions == 1
		})
	})
}

// await polls until done returns true.
func await(ctx context.Context, what string, done func() bool) error {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	return rig.Poll(ctx, func() error {
		if !done() {
			return fmt.Errorf("timed out waiting until %s", what)
		}
		return nil
	})
}
