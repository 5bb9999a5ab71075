package main

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"github.com/baton-cluster/baton/lab/demo"
)

// drainTarget is the default of --target for a drain.
const drainTarget = 500

// options holds the flags of all scenarios, which addFlags describes, and the output streams.
type options struct {
	stdout, stderr io.Writer
	setNice        func(nice int) error // lowers this process's priority; nil in tests

	op                         string // name of the scenario
	remote                     demo.Target
	self, json, quiet          bool
	binary, profile            string
	clients, conns, valueBytes int
	sessionCount, target       int
	duration                   time.Duration
	seed                       uint64

	// drain
	node       string
	maxPause   time.Duration
	rate       uint32
	killLeader int

	// failover and herd
	kills, machines int
	standby         bool
	think           time.Duration
	victimRole      string
	nice            int

	// grow
	cells []int
}

func (o *options) addFlags(f *pflag.FlagSet) {
	f.BoolVar(&o.json, "json", false, "print the result as JSON")
	f.BoolVarP(&o.quiet, "quiet", "q", false, "print no progress")
	f.BoolVar(&o.self, "self", false, "start three nodes on this machine; failover and herd always do")
	f.StringVar(&o.binary, "baton", "", "program that runs these nodes (default: this program)")
	f.StringSliceVar(&o.remote.MgmtAddrs, "addr", []string{"127.0.0.1:7401"}, "management addresses HOST:PORT[,…] of any nodes")
	f.StringSliceVar(
		&o.remote.UserAddrs,
		"user-addr",
		nil,
		"user addresses HOST:PORT[,…] of any nodes (default: from the cluster's status)",
	)
	f.StringVar(&o.remote.PKI, "pki", "pki", "directory with the cluster's certificates")
	f.DurationVar(&o.remote.Timeout, "timeout", 10*time.Second, "timeout of an admin request")
	f.StringVar(&o.remote.Identity, "identity", "", "pivot, drain: open the sessions as this user")
	f.IntVar(
		&o.clients,
		"clients",
		0,
		"pivot, herd, handoff: number of clients, each with a session (default: 1 for pivot, 32 for handoff, 10000 for herd)",
	)
	f.IntVar(
		&o.sessionCount,
		"sessions",
		1000,
		"drain: number of sessions, all on one node; failover: on all nodes; grow: at rest, of 50 kB each (400)",
	)
	f.IntVar(&o.conns, "conns", 8, "pivot, drain, failover: number of connections that the sessions share")
	f.IntVar(&o.valueBytes, "value-bytes", 64, "pivot, drain, grow: size of values")
	f.DurationVar(&o.duration, "duration", 10*time.Second, "pivot: how long to measure; grow: the length of each measurement")
	f.IntVar(
		&o.target,
		"target",
		0,
		"calls per second of all clients together (default: unlimited for pivot, 500 for drain; for failover see --think); grow: in each cell (50)",
	)
	f.Uint64Var(&o.seed, "seed", 0, "failover: seed of the choice of nodes (0: random)")
	f.StringVar(&o.node, "node", "", "drain: the node to drain (default: a follower)")
	f.DurationVar(&o.maxPause, "max-pause", 0, "drain: as in baton drain")
	f.Uint32Var(&o.rate, "rate", 0, "drain: as in baton drain")
	f.IntVar(&o.killLeader, "kill-leader", 0, "drain: kill -9 the leader this many times during the drain; needs --self")
	f.IntVar(&o.kills, "kills", 20, "failover: number of nodes to kill -9, one at a time")
	f.IntVar(
		&o.machines,
		"machines",
		4,
		"failover: number of further nodes to kill together with their supervisors, as if their machines were lost",
	)
	f.BoolVar(&o.standby, "standby", true, "failover: clients keep a connection to their session's successor; herd: only if given")
	f.DurationVar(
		&o.think,
		"think",
		500*time.Millisecond,
		"failover: mean pause between two calls of a session; after a kill, the node's sessions call at once",
	)
	f.StringVar(&o.profile, "profile", "lan", "failover, herd, grow: the nodes' timing profile")
	f.StringVar(&o.victimRole, "victim", "any", "herd: the node to kill: leader, follower or any")
	f.IntVar(&o.nice, "nice", herdNice, "herd: niceness of the clients, which share the processors with the nodes")
	f.IntSliceVar(&o.cells, "cells", []int{1, 2, 4, 8}, "grow: the numbers of cells, of three nodes each, at which to measure")
}

// parse reads the command line and the environment, and validates the result.
func (o *options) parse(args []string) error {
	f := pflag.NewFlagSet("scenario", pflag.ContinueOnError)
	f.SortFlags = false
	f.Usage = func() { fmt.Fprint(o.stdout, usage, f.FlagUsages()) }
	o.addFlags(f)
	err := f.Parse(args)
	f.VisitAll(func(flag *pflag.Flag) {
		value, set := os.LookupEnv("BATON_" + strings.ToUpper(strings.ReplaceAll(flag.Name, "-", "_")))
		if set && !flag.Changed && err == nil {
			err = f.Set(flag.Name, value)
		}
	})
	if err != nil {
		return err
	}
	if o.op = f.Arg(0); f.NArg() != 1 || scenarios[o.op] == nil {
		return errors.New("want one scenario: pivot, drain, failover, herd, grow or handoff")
	}
	o.applyDefaults(f.Changed)
	return o.validate()
}

// applyDefaults sets the defaults that depend on the scenario. given reports whether a flag was set.
func (o *options) applyDefaults(given func(flag string) bool) {
	if o.seed == 0 {
		o.seed = rand.Uint64N(1<<32) + 1
	}
	switch o.op {
	case "pivot":
		if !given("clients") {
			o.clients = 1
		}
	case "drain":
		o.clients = o.sessionCount
		if !given("target") {
			o.target = drainTarget
		}
	case "failover":
		o.self, o.clients = true, o.sessionCount
		o.think = o.thinkTime(o.sessionCount, o.think)
	case "handoff":
		o.self, o.clients = true, cmp.Or(o.clients, handoffClients)
	case "grow":
		o.self, o.clients, o.target = true, 1, cmp.Or(o.target, growTarget)
		if !given("sessions") {
			o.sessionCount = 400
		}
	case "herd":
		o.self, o.standby = true, o.standby && given("standby")
		if !given("clients") {
			o.clients = herdClients
		}
	}
	o.conns = min(o.conns, max(o.clients, 1))
}

// validate reports all invalid flags at once.
func (o *options) validate() error {
	var errs []error
	require := func(ok bool, format string, args ...any) {
		if !ok {
			errs = append(errs, fmt.Errorf(format, args...))
		}
	}
	require(o.clients >= 1 && o.clients <= demo.ClientsMax, "--clients and --sessions must be 1 to %d", demo.ClientsMax)
	require(o.conns >= 1, "--conns must be at least 1")
	require(o.valueBytes >= 0 && o.valueBytes <= demo.ValueBytesMax, "--value-bytes must be 0 to %d", demo.ValueBytesMax)
	require(o.duration > 0, "--duration must be positive")
	require(o.target >= 0 && o.target <= demo.RateMax, "--target must be 0 to %d", demo.RateMax)
	require(o.maxPause >= 0, "--max-pause must not be negative")
	require(o.killLeader >= 0 && o.killLeader <= killsMax, "--kill-leader must be 0 to %d", killsMax)
	require(o.killLeader == 0 || o.self, "--kill-leader needs --self: only nodes that this program started are killed")
	require(o.kills >= 1 && o.kills <= 1000, "--kills must be 1 to 1000")
	require(o.machines >= 0 && o.machines <= 1000, "--machines must be 0 to 1000")
	require(o.think >= time.Millisecond, "--think must be at least 1ms")
	require(slices.Contains([]string{"any", "leader", "follower"}, o.victimRole), "--victim must be leader, follower or any")
	require(o.nice >= 0 && o.nice <= niceMax, "--nice must be 0 to %d", niceMax)
	require(len(o.cells) > 0 && o.cells[0] >= 1 && slices.IsSorted(o.cells), "--cells must be rising numbers from 1")
	return errors.Join(errs...)
}

// thinkTime returns the mean pause between two calls of a client at which n clients together reach
// the rate of --target. Without that flag it returns fallback.
func (o *options) thinkTime(n int, fallback time.Duration) time.Duration {
	if o.target == 0 {
		return fallback
	}
	return time.Second * time.Duration(n) / time.Duration(o.target)
}

// makeValue returns a value of --value-bytes bytes.
func (o *options) makeValue() []byte { return bytes.Repeat([]byte{'v'}, o.valueBytes) }
