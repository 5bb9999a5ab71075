// Node composes the same node as cmd/baton, out of the same parts, with seams that
// can be made faulty while it runs: its disk loses what was not synced when the
// process is killed, and can be full, fail to sync or stall; its clock can run
// fast or slow, show a wrong date, and pretend that the machine slept. So no
// switch for faults lives in the product. See package control for the switches.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"log/slog"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"github.com/baton-cluster/baton/handlers"
	"github.com/baton-cluster/baton/server"
	"github.com/baton-cluster/baton/server/supervise"
	"github.com/baton-cluster/baton/test/jepsen-lite/control"
)

func main() {
	_ = server.Supervise() // a killed node is reported, and a stopped one never
	signals := make(chan os.Signal, 2)
	signal.Notify(signals, os.Interrupt, syscall.SIGTERM)
	if err := run(os.Args[1:], signals, os.Stderr); err != nil {
		fmt.Fprintln(os.Stderr, "node:", err)
		os.Exit(1)
	}
}

// run runs the node until it fails or a signal stops it. After a signal it
// returns nil.
func run(args []string, signals <-chan os.Signal, out io.Writer) error {
	s := newSwitches()
	cfg, socket, err := parse(args, s, out)
	if err != nil {
		return err
	}
	if err := s.serve(socket); err != nil {
		return fmt.Errorf("the control socket: %w", err)
	}
	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	told := make(chan struct{})
	go func() {
		<-signals
		close(told)
		stop()
	}()
	node, err := server.Open(ctx, cfg)
	if err != nil {
		if ctx.Err() != nil {
			return nil // stopped before it had joined
		}
		return err
	}
	s.node.Store(node)
	select {
	case <-node.Done():
		err := node.Err()
		_ = node.Close()
		if err == nil {
			err = errors.New("the node stopped by itself")
		}
		return err
	case <-told:
	}
	return errors.Join(node.Shutdown(context.Background()), node.Close())
}

func parse(args []string, s *switches, out io.Writer) (cfg server.Config, socket string, err error) {
	var join, events string
	f := flag.NewFlagSet("node", flag.ContinueOnError)
	f.SetOutput(out)
	f.StringVar(&cfg.Name, "name", "", "the node's name")
	f.StringVar(&cfg.Data, "data", "", "data directory")
	f.StringVar(&cfg.PKI, "pki", "", "directory with the cluster's certificates")
	f.StringVar(&cfg.UserAddr, "user-addr", "", "where it listens for clients")
	f.StringVar(&cfg.MgmtAddr, "mgmt-addr", "", "where it listens for nodes")
	f.StringVar(&cfg.Redis.Addr, "redis-addr", "", "where it listens for clients of the Redis protocol")
	f.StringVar(&cfg.AdvertiseUser, "advertise-user-addr", "", "the address for clients")
	f.StringVar(&cfg.AdvertiseMgmt, "advertise-mgmt-addr", "", "the address for nodes")
	f.StringVar(&join, "join", "", "management addresses, with commas between")
	f.IntVar(&cfg.Expect, "bootstrap-expect", 0, "how many empty nodes form a cluster")
	f.StringVar(&cfg.Cell, "cell", "", "the node's cell")
	f.StringVar(&events, "events", "", "socket to which it reports the commands of cells")
	f.StringVar(&socket, "control", "", "socket to make, for switching faults on and off")
	if err := f.Parse(args); err != nil {
		return cfg, "", err
	}
	if socket == "" {
		return cfg, "", errors.New("-control is needed")
	}
	cfg.Join = strings.Split(join, ",")
	cfg.Profile, cfg.Version = "local", "jepsen"
	cfg.Web = &server.Web{}
	cfg.Mux, cfg.Clock, cfg.Disk = app(), newClock(s), disk{s}
	cfg.Authorize = func(_ context.Context, r server.AuthRequest) (handlers.Identity, error) {
		return handlers.Identity{Name: string(r.Credentials)}, nil
	}
	if cfg.Redis.Addr != "" {
		cfg.Redis.Password, cfg.AllowPlaintext = control.RedisPassword, true
	}
	cfg.HoldNotice = func(n server.DeathNotice) { hold(n, control.Notices(socket)) }
	cfg.ReplaceDeadAfter, cfg.SleepAfter = replaceDeadAfter, control.SleepAfter
	cfg.Log = slog.New(slog.NewTextHandler(out, &slog.HandlerOptions{Level: slog.LevelWarn}))
	cfg.Log = slog.New(termRecorder{cfg.Log.Handler(), control.Terms(socket)})
	if events != "" {
		reportEvents(&cfg, events)
	}
	return cfg, socket, nil
}

// hold gives a notice of this process's end to its supervisor, and keeps it for the
// nemesis.
func hold(n server.DeathNotice, file string) {
	if err := supervise.Hold(supervise.Notice(n)); err != nil {
		slog.Warn("no supervisor will report the end of this process", "err", err)
	}
	if err := appendLine(file, n); err != nil {
		slog.Warn("a notice is not kept", "err", err)
	}
}

// appendLine appends v to a file, as a line of JSON.
func appendLine(file string, v any) error {
	f, err := os.OpenFile(file, os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
	if err != nil {
		return err
	}
	return errors.Join(json.NewEncoder(f).Encode(v), f.Close())
}

// replaceDeadAfter lets a spare have a dead voter's vote within a run.
const replaceDeadAfter = 15 * time.Second
