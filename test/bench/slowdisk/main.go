// Command slowdisk compares the reads of two programs while their databases are compacted on a slow disk. It needs
// Linux and strace; see ../README.md.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"net/http"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/baton-cluster/baton/lab/localcluster"
	"github.com/baton-cluster/baton/test/bench/harness"
	"github.com/baton-cluster/baton/test/bench/nodes"
)

var (
	oldProgram = flag.String("old", "", "the program to compare with")
	newProgram = flag.String("new", "bin/baton", "the program to measure")
	syncDelay  = flag.Duration("sync-delay", 10*time.Millisecond, "how much longer each sync of a file takes")
	readDelay  = flag.Duration("read-delay", time.Millisecond, "how much longer each read of a file takes")
)

// With memoryLimit, a node writes its changed rows back at 4 MiB. The writers change that much in less than a second,
// and each write-back overlaps the earlier files, so that they must be compacted.
const (
	memoryLimit                    = "256MiB"
	writers, writeRate, writeBytes = 96, 80, 64 << 10
	readers, readRate, readBytes   = 24, 500, 128
)

func main() {
	harness.Main(harness.Options{Turns: 7, Duration: 2 * time.Second, WarmUp: 200 * time.Millisecond}, compare)
}

func compare(ctx context.Context, r *harness.Run) error {
	if *oldProgram == "" {
		return errors.New("name the program to compare with in -old")
	}
	var compared []harness.Side
	for _, s := range []*side{{name: "new", program: *newProgram}, {name: "old", program: *oldProgram}, {name: "control", program: *oldProgram}} {
		defer s.close()
		s.options = r.Options
		if err := s.start(ctx); err != nil {
			return fmt.Errorf("starting %s: %w", s.name, err)
		}
		compared = append(compared, harness.Side{Name: s.name, Turn: s.readBesideWrites})
	}
	return r.Compare(ctx, "get", compared...)
}

// slowDisk returns the arguments with which strace runs a program and delays its calls to the disk. The thread is held
// inside the system call, so Go's scheduler sees what it would see with a slow disk. Other calls are not traced.
func slowDisk(program string) []string {
	args := []string{"-D", "-f", "--seccomp-bpf", "-qq", "-o", os.DevNull, "-e", "signal=none"}
	calls := "fsync,fdatasync"
	args = append(args, "-e", fmt.Sprintf("inject=%s:delay_exit=%d", calls, syncDelay.Microseconds()))
	if *readDelay > 0 {
		calls += ",pread64"
		args = append(args, "-e", fmt.Sprintf("inject=pread64:delay_exit=%d", readDelay.Microseconds()))
	}
	return append(args, "-e", "trace="+calls, program)
}

// side is a program with its three nodes.
type side struct {
	name, program string
	options       harness.Options
	cluster       *nodes.Cluster
	metricsAddr   string // of the first node
	sessions      []*nodes.Sessions
	reads, writes harness.Load
}

func (s *side) start(ctx context.Context) error {
	c, err := localcluster.New("strace", "", 0)
	if err != nil {
		return err
	}
	s.cluster = &nodes.Cluster{Cluster: c}
	c.SetProfile("lan")
	c.AddFlags("--set=spread=off", "--memory-limit", memoryLimit)
	spare, err := localcluster.FindPorts(0)
	if err != nil {
		return err
	}
	s.metricsAddr = localcluster.HostPort(spare[0].User)
	c.Nodes[0].Args = append(c.Nodes[0].Args, "--http", s.metricsAddr)
	for _, n := range c.Nodes {
		n.Args = slices.Concat(slowDisk(s.program), n.Args)
	}
	if err := s.cluster.RunBuild(ctx, s.program); err != nil {
		return err
	}
	if s.reads, err = s.openLoad(ctx, readers, readRate, readBytes, nodes.Get()); err != nil {
		return err
	}
	s.writes, err = s.openLoad(ctx, writers, writeRate, writeBytes, nodes.Put)
	return err
}

func (s *side) openLoad(ctx context.Context, count, rate, valueBytes int, call nodes.Call) (harness.Load, error) {
	sessions, err := s.cluster.Open(ctx, nodes.Placement{Sessions: count, Conns: len(nodes.Everywhere), Roles: nodes.Everywhere})
	if err != nil {
		return harness.Load{}, err
	}
	s.sessions = append(s.sessions, sessions)
	load, err := sessions.PrepareLoad(ctx, call, nodes.RandomValue(valueBytes))
	load.Rate = rate
	return load, err
}

func (s *side) close() {
	for _, sessions := range s.sessions {
		sessions.Close()
	}
	if s.cluster != nil {
		s.cluster.Close()
	}
}

// readBesideWrites is one turn. Its write-backs show that the database was at work.
func (s *side) readBesideWrites(ctx context.Context) (harness.Figures, error) {
	var reads harness.Figures
	var writes harness.Result
	work, err := harness.PerOperation(ctx, []harness.Meter{s.readWriteBacks}, func() (turns int, err error) {
		writes, err = s.writes.Run(ctx, func(ctx context.Context) (err error) {
			reads, err = s.options.Measure(ctx, s.reads)
			return err
		})
		return 1, err
	})
	if err != nil {
		return nil, err
	}
	return slices.Concat(reads, writes.Latency.Figures("write_"), harness.Figures{{Name: "write_backs", Value: work[0].Value}}), nil
}

func (s *side) readWriteBacks(ctx context.Context) (harness.Figures, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+s.metricsAddr+"/metrics", nil)
	if err != nil {
		return nil, err
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	page, err := io.ReadAll(resp.Body)
	if err != nil {
		return nil, err
	}
	var count float64
	_, rest, _ := strings.Cut(string(page), "\nbaton_database_write_backs_total ")
	if _, err := fmt.Sscan(rest, &count); err != nil {
		return nil, fmt.Errorf("reading the metric of write-backs: %w", err)
	}
	return harness.Figures{{Name: "write_backs", Value: count}}, nil
}
