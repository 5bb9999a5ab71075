// Command etcd measures Baton beside etcd, and its echo beside grpc-go's, in one run on one machine: three nodes of
// each as processes (of grpc-go one), their disks synced, the same load from this process on both, in turns. Run it with
// `make bench-etcd`. It needs Linux.
//
// It is a module of its own, because etcd takes long to compile.
package main

import (
	"context"
	"encoding/binary"
	"errors"
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"time"

	"go.etcd.io/etcd/api/v3/version"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/test/bench/harness"
	"github.com/baton-cluster/baton/test/bench/nodes"
)

// Exit codes.
const (
	exitOK     = 0
	exitFailed = 1
	exitUsage  = 2
)

// memberArg as the first argument makes this program a member of the peer's
// cluster. It is for the program's own use.
const memberArg = "peer-member"

// The operations of peers.
const (
	opPut    = "put"
	opGet    = "get"
	opEcho   = "echo"
	opLogins = "logins"
	opIdle   = "idle"
)

// operation is a closed loop of clients, each with one request in flight.
type operation struct {
	ours nodes.Call
	peer string
	// alone, if set, is the node of a single client. Its latency is that of a commit on an idle cluster.
	alone []nodes.Role
}

var operations = map[string]operation{
	"put":         {ours: putNewValue, peer: opPut},
	"put1":        {ours: putNewValue, peer: opPut, alone: []nodes.Role{nodes.Leader}},
	"putfollower": {ours: putNewValue, peer: opPut, alone: []nodes.Role{nodes.Follower}},
	"get":         {ours: nodes.Get(), peer: opGet},
	"getlog":      {ours: nodes.Get(baton.Confirmed), peer: opGet}, // confirmed through the log, whatever lease the owner has
	"echo":        {ours: nodes.Echo, peer: opEcho},
	"logins":      {peer: opLogins}, // see compareLogins
	"idle":        {peer: opIdle},   // see compareIdleMemory
}

// newValue returns a value that does not compress, and differs from all others.
func newValue(size int) []byte {
	value := make([]byte, 0, size+8)
	for len(value) < size {
		value = binary.LittleEndian.AppendUint64(value, rand.Uint64())
	}
	return value[:size]
}

func putNewValue(ctx context.Context, s *baton.Session, value []byte) error {
	return nodes.Put(ctx, s, newValue(len(value)))
}

var (
	selected = harness.ListFlag(
		"ops",
		slices.Sorted(maps.Keys(operations)),
		[]string{"put", "get", "put1"},
		"the operations to measure, in this order",
	)
	clients     = flag.Int("clients", 64, "clients, each with one request outstanding")
	conns       = flag.Int("conns", 8, "connections that they share, spread over the nodes")
	valueBytes  = flag.Int("value-bytes", 128, "size of values")
	logins      = flag.Int("logins", 50_000, "stored logins of 1 KiB, for the operation logins")
	program     = flag.String("baton", "../../../bin/baton", "the program of Baton's nodes")
	oldProgram  = flag.String("old", "", "another program of Baton, whose nodes take turns too")
	withPeers   = flag.Bool("peers", true, "let etcd or grpc-go take turns")
	memoryLimit = flag.String("memory-limit", "", "that of each of Baton's nodes, such as 4GiB (default: the machine's memory)")
	profileDir  = flag.String("profiles", "", "before each turn, write CPU profiles of Baton's leader and of a follower to this directory")
	keep        = flag.String("keep", "", "put data and logs here, and leave them")
)

func main() {
	if len(os.Args) > 1 && os.Args[1] == memberArg {
		os.Exit(member(context.Background(), os.Args[2:], os.Stderr))
	}
	if len(os.Args) > 1 && os.Args[1] == echoArg {
		os.Exit(echoServer(context.Background(), os.Args[2:], os.Stderr))
	}
	harness.Main(harness.Options{Turns: 5, Duration: 2500 * time.Millisecond, WarmUp: 500 * time.Millisecond}, compare)
}

// compare keeps all nodes running, because their start would take longer than a turn.
func compare(ctx context.Context, r *harness.Run) (err error) {
	if *program == "" {
		return errors.New("-baton needs a program")
	}
	if *clients < 1 || *logins < 1 || *conns < 1 || *conns > *clients || *valueBytes < 0 {
		return errors.New("-clients and -logins must be positive, -conns 1 to -clients, and -value-bytes not negative")
	}
	if slices.Contains((*selected)[1:], opIdle) {
		return errors.New("idle must be the first of -ops")
	}
	if *profileDir != "" {
		if err := os.MkdirAll(*profileDir, 0o755); err != nil {
			return err
		}
	}
	r.Note("Baton beside etcd %s, or for echo beside one process of grpc-go. The peers do not encrypt.", version.Version)
	dir := *keep
	if dir == "" {
		if dir, err = os.MkdirTemp("", "baton-bench-"); err != nil {
			return err
		}
		defer os.RemoveAll(dir)
	}
	var batons []*batonSide
	for _, build := range []struct{ label, program string }{{"baton", *program}, {"old", *oldProgram}} {
		if build.program == "" {
			continue
		}
		b, err := startBaton(ctx, build.label, build.program, dir)
		if err != nil {
			return fmt.Errorf("starting %s: %w", build.label, err)
		}
		defer b.Close()
		batons = append(batons, b)
	}
	etcd, grpc := &etcdSide{}, &grpcSide{}
	started := map[peer]bool{}
	for _, name := range *selected {
		op := operations[name]
		var p peer = etcd
		if op.peer == opEcho {
			p = grpc
		}
		if *withPeers && !started[p] {
			started[p] = true
			defer p.Close()
			if err := p.start(ctx, filepath.Join(dir, p.name())); err != nil {
				return fmt.Errorf("starting %s: %w", p.name(), err)
			}
		}
		switch op.peer {
		case opLogins:
			err = compareLogins(ctx, r, batons, etcd)
		case opIdle:
			err = compareIdleMemory(ctx, r, listSystems(batons, p))
		default:
			err = r.CompareWithEach(ctx, name, r.Turns, op.sides(r.Options, name, batons, p)...)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func listSystems(batons []*batonSide, p peer) (systems []system) {
	for _, b := range batons {
		systems = append(systems, b)
	}
	if *withPeers {
		systems = append(systems, p)
	}
	return systems
}

func (op operation) sides(o harness.Options, name string, batons []*batonSide, p peer) (sides []harness.Side) {
	value := nodes.RandomValue(*valueBytes)
	at := nodes.Placement{Sessions: *clients, Conns: *conns, Roles: nodes.Everywhere}
	if op.alone != nil {
		at = nodes.Placement{Sessions: 1, Conns: 1, Roles: op.alone}
	}
	for _, b := range batons {
		sides = append(sides, harness.Side{Name: b.name(), Turn: func(ctx context.Context) (harness.Figures, error) {
			sessions, err := b.Open(ctx, at)
			if err != nil {
				return nil, err
			}
			defer sessions.Close()
			load, err := sessions.PrepareLoad(ctx, op.ours, value)
			if err != nil {
				return nil, err
			}
			return measure(ctx, o, name, b, load)
		}})
	}
	if !*withPeers {
		return sides
	}
	return append(sides, harness.Side{Name: p.name(), Turn: func(ctx context.Context) (harness.Figures, error) {
		l, err := p.load(ctx, at.Sessions, at.Conns, int(at.Roles[0]), value)
		if err != nil {
			return nil, err
		}
		defer l.close()
		return measure(ctx, o, name, p, harness.Load{Clients: at.Sessions, Do: l.do(op.peer)})
	}})
}
