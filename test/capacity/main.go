// Command capacity checks that three real nodes with little memory hold far more data than fits into it. It fills them,
// kills them, replaces one under load, verifies their disks, and restores their backup into a new cluster. After each
// step it reads sessions again, and checks the peak of resident memory of every process. It needs Linux.
//
//	make test-capacity
//	go run ./test/capacity -sessions 100000 -large 2
//	go run ./test/capacity -replies 15m
//	go run ./test/capacity -logins 1000000
//	go run ./test/capacity -flood 5m
//	go run ./test/capacity -readers 1000
//
// It starts nodes by running itself with a command of baton.
package main

import (
	"cmp"
	"context"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"
)

// timeLimit ends a run that hangs. On two slow cores, a run can take more than an hour and a half.
const timeLimit = 3 * time.Hour

type options struct {
	sessions, large int
	logins, readers int
	memoryMiB       int
	dir, routes     string
	replies         time.Duration
	floodFor        time.Duration
}

func main() {
	if len(os.Args) > 1 && !strings.HasPrefix(os.Args[1], "-") {
		runBaton()
	}
	var o options
	flag.IntVar(&o.sessions, "sessions", 2_000_000, "sessions of 1 KiB")
	flag.IntVar(&o.large, "large", 10, "sessions of 100 MB")
	flag.IntVar(&o.memoryMiB, "memory", 512, "the limit of each process, in MiB; 0: none")
	flag.StringVar(&o.dir, "dir", "", "the directory for the nodes' files, which then stay (default: a temporary one)")
	flag.DurationVar(&o.replies, "replies", 0, "instead, make 500 calls a second with replies of 2 KiB for this long")
	flag.IntVar(&o.logins, "logins", 0, "instead, store so many logins of 1 KiB, and time a failover, a restart and a drain")
	flag.DurationVar(&o.floodFor, "flood", 0, "instead, let 512 callers open sessions with a TTL of a second for this long")
	flag.IntVar(&o.readers, "readers", 0, "instead, send so many reads of 700 KiB at once, by each route and at each node")
	flag.StringVar(&o.routes, "routes", "", "with -readers: a regular expression for the routes")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	ctx, cancel := context.WithTimeout(ctx, timeLimit)
	err := run(ctx, o)
	cancel()
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "FAILED:", err)
		os.Exit(1)
	}
}

var begun = time.Now()

func logf(format string, args ...any) {
	fmt.Printf("%6s  %s\n", time.Since(begun).Round(time.Second), fmt.Sprintf(format, args...))
}

func run(ctx context.Context, o options) (err error) {
	if o.dir == "" {
		if o.dir, err = os.MkdirTemp("", "baton-capacity-"); err != nil {
			return err
		}
		defer os.RemoveAll(o.dir)
	}
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	t := &trial{options: o, watch: newWatch(o.dir, uint64(o.memoryMiB)<<20, fail)}
	defer t.close()
	go t.watch.run(ctx)
	steps := []step{
		{"start three nodes", t.start},
		{fmt.Sprintf("write %d sessions of 1 KiB and %d of 100 MB", o.sessions, o.large), t.fill},
		{"wake a tenth of the sessions, at most 100,000, and let them fall asleep", t.wake},
		{"kill -9 each node", t.killEach},
		{"kill -9 all nodes", t.killAll},
		{"an empty node joins under load, and another leaves", t.replaceNode},
		{"verify --deep", t.verify},
		{"restore a backup into a new cluster", t.restore},
	}
	if o.replies > 0 {
		steps = []step{{"start three nodes", t.startForReplies}, {"call with idempotency keys", t.callSteadily}}
	}
	if o.logins > 0 {
		steps = (&loginTrial{trial: t}).steps()
	}
	if o.floodFor > 0 {
		site := &loginTrial{trial: t}
		steps = []step{{"start three nodes", site.start}, {"open sessions with a TTL of a second", site.flood}}
	}
	if o.readers > 0 {
		steps = (&readFlood{trial: t}).steps()
	}
	for _, s := range steps {
		logf("== %s", s.name)
		if err := s.run(ctx); err != nil || ctx.Err() != nil {
			return fmt.Errorf("%s: %w", s.name, cmp.Or(context.Cause(ctx), err))
		}
		if err := t.readSample(ctx); err != nil {
			return fmt.Errorf("after %q: %w", s.name, err)
		}
	}
	logf("PASSED. %s", t.watch.summary())
	return context.Cause(ctx)
}

type step struct {
	name string
	run  func(context.Context) error
}
