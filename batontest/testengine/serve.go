// Package testengine is the command "baton test-engine", which the test kits of TypeScript and Python drive. It runs the
// real worker, director and state machine in memory and in virtual time, so that a kit needs no rule of the nodes.
// DESIGN.md describes the protocol, and how time passes. The package is not a stable API.
package testengine

import (
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"runtime"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// Main serves a kit on standard input and output. It does not return: it ends the process when the input ends.
//
// Virtual time needs a bubble of testing/synctest, which only a test can start. So Main runs the engine as the only
// test of this process. Package testing registers its flags here, and not in a process that runs another command.
func Main() {
	out := os.Stdout
	os.Stdout = os.Stderr // for the messages of package testing
	runtime.GOMAXPROCS(1) // the kit waits while the engine works, and a second thread would only spin
	testing.Init()
	_ = flag.CommandLine.Parse(nil) // the arguments of this process are not those of a test
	test := func(t *testing.T) {
		// The process exits without stopping the clusters, which have nothing to save.
		if err := newEngine(t, out).serve(os.Stdin); err != nil {
			fmt.Fprintln(os.Stderr, "baton test-engine:", err)
			os.Exit(1)
		}
		os.Exit(0)
	}
	matchAll := func(_, _ string) (bool, error) { return true, nil }
	testing.Main(matchAll, []testing.InternalTest{{Name: "engine", F: test}}, nil, nil)
}

// engine passes the orders of a kit to its clusters. Each cluster has a bubble of its own.
type engine struct {
	t *testing.T
	// orders has a channel for each cluster. These channels do not belong to a bubble, so the time of a cluster stands
	// still while it waits for an order.
	orders   map[uint64]chan *order
	clusters sync.WaitGroup

	mu  sync.Mutex
	out io.Writer
}

func newEngine(t *testing.T, out io.Writer) *engine {
	return &engine{t: t, orders: map[uint64]chan *order{}, out: out}
}

// serve reads orders until the input ends.
func (e *engine) serve(in io.Reader) error {
	e.write(appendJSON(nil, greeting{Protocol: protocolVersion}))
	decoder := json.NewDecoder(in)
	for {
		o := &order{}
		if err := decoder.Decode(o); errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
			return nil
		} else if err != nil {
			return fmt.Errorf("invalid order: %w", err)
		}
		e.dispatch(o)
	}
}

// dispatch passes an order to its cluster. The first order starts the cluster.
func (e *engine) dispatch(o *order) {
	orders := e.orders[o.Cluster]
	switch {
	case o.Stop && orders == nil:
	case o.Stop:
		close(orders)
		delete(e.orders, o.Cluster)
	case orders == nil:
		orders = make(chan *order, 1)
		e.orders[o.Cluster] = orders
		e.clusters.Go(func() { e.runCluster(o, orders) })
	default:
		orders <- o
	}
}

// runCluster responds to each order of one cluster with a report, until orders is closed.
func (e *engine) runCluster(first *order, orders <-chan *order) {
	synctest.Test(e.t, func(*testing.T) {
		time.Sleep(time.Until(time.UnixMilli(first.WallMS))) // a bubble begins in the year 2000
		c := newCluster(first.DropsMessages)
		defer c.close()
		for o := first; o != nil; o = <-orders {
			e.write(c.execute(o).encode())
		}
	})
}

// write writes one line. If that fails the kit has ended, and so the input ends too.
func (e *engine) write(line []byte) {
	e.mu.Lock()
	defer e.mu.Unlock()
	_, _ = e.out.Write(append(line, '\n'))
}
