// Command redis compares running nodes with a running Redis: operations a second from 64 connections, with values of
// 300 bytes, and the memory of one server with a million keys. speed.sh starts the servers, and runs it.
package main

import (
	"bufio"
	"context"
	"errors"
	"flag"
	"fmt"
	"math"
	"net"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/baton-cluster/baton/test/bench/harness"
)

const (
	conns = 64
	// keys is the number of keys under load, and keysInMemory that of which the memory is measured.
	keys         = 100_000
	keysInMemory = 1_000_000
)

var (
	redisAddr = flag.String("redis", "", "the address of Redis's master")
	redisPID  = flag.String("redis-pid", "", "its process; without it, memory is not measured")
	nodeAddrs = flag.String("nodes", "", "the Redis addresses of Baton's nodes, the leader first, separated by commas")
	nodePIDs  = flag.String("node-pids", "", "their processes")
	allOps    = []string{"get", "getfollower", "set", "setall", "memory"}
	selected  = harness.ListFlag("ops", allOps, allOps, "the benchmarks")
)

var value = strings.Repeat("v", 300)

func command(args ...string) string {
	var b strings.Builder
	fmt.Fprintf(&b, "*%d\r\n", len(args))
	for _, a := range args {
		fmt.Fprintf(&b, "$%d\r\n%s\r\n", len(a), a)
	}
	return b.String()
}

func key(n int) string { return "sess:" + strconv.Itoa(n) }

// request returns the request for the number n, and how many replies it brings.
type request func(n int) (text string, replies int)

func get(n int) (string, int) { return command("GET", key(n%keys)), 1 }

func set(n int) (string, int) {
	return command("SET", key(n%keys), strconv.Itoa(n)+value, "EX", "3600"), 1
}

// setDurably waits until the value is on the disks of a Redis and of a replica.
func setDurably(n int) (string, int) {
	text, _ := set(n)
	return text + command("WAITAOF", "1", "1", "0"), 2
}

// skip reads a reply.
func skip(r *bufio.Reader) error {
	line, err := r.ReadString('\n')
	if err != nil {
		return err
	}
	n, _ := strconv.Atoi(strings.TrimSpace(line[1:]))
	switch line[0] {
	case '-':
		return fmt.Errorf("the server answers %s", line)
	case '$':
		if n >= 0 {
			_, err = r.Discard(n + 2)
		}
	case '*':
		for ; n > 0 && err == nil; n-- {
			err = skip(r)
		}
	}
	return err
}

func main() {
	harness.Main(harness.Options{Turns: 11, Duration: 2 * time.Second}, compare)
}

func compare(ctx context.Context, r *harness.Run) error {
	redis := []string{*redisAddr}
	nodes := strings.Split(*nodeAddrs, ",")
	if *redisAddr == "" || len(nodes) != 3 {
		return errors.New("-redis needs an address, and -nodes three: run speed.sh")
	}
	side := func(name string, addrs []string, next request) harness.Side {
		return harness.Side{Name: name, Turn: func(ctx context.Context) (figures harness.Figures, err error) {
			err = withLoad(addrs, next, math.MaxInt, func(load harness.Load) error {
				figures, err = r.Measure(ctx, load)
				return err
			})
			return figures, err
		}}
	}
	if err := fill(ctx, keys, *redisAddr, nodes[0]); err != nil {
		return err
	}
	for _, b := range []struct {
		op, name   string
		ours, peer harness.Side
	}{
		{"get", "GET, leader", side("baton", nodes[:1], get), side("redis", redis, get)},
		{"getfollower", "GET, another node", side("baton", nodes[1:2], get), side("redis", redis, get)},
		{"set", "SET, leader", side("baton", nodes[:1], set), side("redis", redis, setDurably)},
		{"setall", "SET, all nodes", side("baton", nodes, set), side("redis", redis, setDurably)},
	} {
		if !slices.Contains(*selected, b.op) {
			continue
		}
		if err := r.Compare(ctx, b.name, b.ours, b.peer); err != nil {
			return err
		}
	}
	if *redisPID == "" || !slices.Contains(*selected, "memory") {
		return nil
	}
	if err := fill(ctx, keysInMemory, *redisAddr, nodes[0]); err != nil {
		return err
	}
	if err := harness.Sleep(ctx, 20*time.Second); err != nil { // snapshots end, and memory goes back to the system
		return err
	}
	return r.CompareOnce(ctx, "a million keys", memorySide("baton", *nodePIDs), memorySide("redis", *redisPID))
}

// memorySide reads the resident memory of the largest of some processes.
func memorySide(name, pids string) harness.Side {
	return harness.Side{Name: name, Turn: func(context.Context) (harness.Figures, error) {
		most := 0
		for text := range strings.SplitSeq(pids, ",") {
			pid, err := strconv.Atoi(text)
			if err != nil {
				return nil, err
			}
			kB, err := harness.ResidentMemory(pid)
			if err != nil {
				return nil, err
			}
			most = max(most, kB)
		}
		return harness.Figures{{Name: "memory_mb", Value: float64(most) / 1000}}, nil
	}}
}

// fill sets so many keys at each server.
func fill(ctx context.Context, count int, addrs ...string) error {
	setOnce := func(n int) (string, int) { return command("SET", key(n), value, "EX", "3600"), 1 }
	for _, addr := range addrs {
		if err := withLoad([]string{addr}, setOnce, count, func(load harness.Load) error {
			_, err := load.Run(ctx, nil)
			return err
		}); err != nil {
			return err
		}
	}
	return nil
}

// withLoad connects to the servers in turn, and passes use a load that sends the requests with the numbers below limit.
func withLoad(addrs []string, next request, limit int, use func(harness.Load) error) error {
	var links [conns]struct {
		net.Conn
		replies *bufio.Reader
		sent    int
	}
	for i := range links {
		c, err := net.Dial("tcp", addrs[i%len(addrs)])
		if err != nil {
			return err
		}
		defer c.Close()
		links[i].Conn = c
		links[i].replies = bufio.NewReader(c)
	}
	return use(harness.Load{Clients: conns, Do: func(_ context.Context, i int) error {
		link := &links[i]
		n := link.sent*conns + i
		if n >= limit {
			return harness.ErrDone
		}
		link.sent++
		text, replies := next(n)
		_, err := link.Write([]byte(text))
		for ; replies > 0 && err == nil; replies-- {
			err = skip(link.replies)
		}
		return err
	}})
}
