// Command endurance runs three real nodes and a Node.js app for a long time, under a mixed load and with a fault every
// minute. It fails if anything is lost or doubled, if a node grows after the first third of the time, or if a node's
// files exceed the factor of docs/reference/limits.md. It needs Linux, Node.js and "make sdk".
//
//	make test-endurance
//	go run ./test/endurance -rounds 18 -round 15s
//
// The node n1 is paused and drained but never restarted, because a restart would hide a leak.
// The program starts nodes by running itself with a command of baton.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"
)

// patience bounds each call, with its retries, and each wait for the cluster. So no outcome remains unknown.
const patience = 5 * time.Minute

func main() {
	if len(os.Args) > 1 && !strings.HasPrefix(os.Args[1], "-") {
		runBaton()
	}
	rounds := flag.Int("rounds", 90, "the number of rounds, each with one fault; at least 9")
	round := flag.Duration("round", time.Minute, "the length of a round")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := run(ctx, max(*rounds, 9), *round)
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "FAILED:", err)
		os.Exit(1)
	}
	logf("PASSED")
}

var begun = time.Now()

func logf(format string, args ...any) {
	fmt.Printf("%8s  %s\n", time.Since(begun).Round(time.Second), fmt.Sprintf(format, args...))
}

func run(ctx context.Context, rounds int, round time.Duration) (err error) {
	c, err := newCluster()
	if err != nil {
		return err
	}
	defer func() { c.close(err != nil) }()
	if err := c.start(ctx); err != nil {
		return err
	}
	g, loadCtx := errgroup.WithContext(ctx)
	l := &load{cluster: c, stop: make(chan struct{})}
	l.start(loadCtx, g)
	var samples []sample
	g.Go(func() (err error) {
		defer close(l.stop)
		samples, err = runRounds(loadCtx, c, rounds, round)
		return err
	})
	if err := g.Wait(); err != nil {
		return err
	}
	logf("%d operations were acknowledged, and none is lost or doubled", l.operations.Load())
	return errors.Join(c.verify(ctx), checkGrowth(samples[len(samples)/3:]))
}

// samplesPerRound makes the means precise. A node's live heap swings by a third between two write-backs of its database,
// so with one sample in a round, the mean of 24 rounds is uncertain by almost half of the growth that is allowed.
const samplesPerRound = 4

// runRounds injects a fault at the start of each round, and measures the nodes during the rest of it.
func runRounds(ctx context.Context, c *cluster, rounds int, round time.Duration) (samples []sample, err error) {
	for i := range rounds {
		end, f := time.Now().Add(round), faults[i%len(faults)]
		if err := errors.Join(f.inject(ctx, c, i/len(faults)), c.repair(ctx)); err != nil {
			return nil, fmt.Errorf("%s: %w", f.name, err)
		}
		for left := samplesPerRound; left > 0; left-- {
			select {
			case <-time.After(time.Until(end) / time.Duration(left)):
			case <-ctx.Done():
				return nil, ctx.Err()
			}
			s, err := c.measure(ctx)
			if err != nil {
				return nil, err
			}
			samples = append(samples, s)
		}
		if err := c.saveHeap(i + 1); err != nil {
			return nil, err
		}
		logf("%-18s %v", f.name, samples[len(samples)-1])
	}
	return samples, nil
}

// retry repeats fn until it succeeds, or patience or ctx ends.
func retry(ctx context.Context, fn func() error) error {
	for end := time.Now().Add(patience); ; time.Sleep(200 * time.Millisecond) {
		if err := fn(); err == nil || ctx.Err() != nil || time.Now().After(end) {
			return err
		}
	}
}
