package sim

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/cluster/raftlog"
)

// fault is one kind of trouble. start makes it, and returns what ends it.
type fault struct {
	name  string
	start func(n *nemesis) (end func())
}

// nemesis makes trouble as its seed has it.
type nemesis struct {
	w      *world
	rng    *rand.Rand
	faults []fault // that it draws from
	// suspect, if set, is the machine that most faults strike.
	suspect *machine
	// struck has the machines that faults have drawn since judgedRound emptied it.
	struck       []*machine
	serviceProbe *serviceProbe // nil: no round demands service
}

// envFaults names the faults that are drawn from, by commas; all if empty. Where
// they are named, there is no calm between them.
const envFaults = "BATON_SIM_FAULTS"

func newNemesis(w *world, rng *rand.Rand) *nemesis {
	n := &nemesis{w: w, rng: rng, faults: faults}
	if only := os.Getenv(envFaults); only != "" {
		n.faults = nil
		for name := range strings.SplitSeq(only, ",") {
			i := slices.IndexFunc(faults, func(f fault) bool { return f.name == name })
			if i < 0 {
				w.t.Fatalf("%s names %q, which is no fault", envFaults, name)
			}
			n.faults = append(n.faults, faults[i])
		}
		w.grade.calm = 0
	}
	return n
}

func (n *nemesis) machine() *machine {
	m := n.suspect
	if m == nil || n.rng.IntN(16) == 0 {
		m = n.w.machines[n.rng.IntN(len(n.w.machines))]
	}
	n.struck = append(n.struck, m)
	return m
}

// two distinct machines.
func (n *nemesis) pair() (a, b *machine) {
	i := n.rng.IntN(len(n.w.machines))
	j := (i + 1 + n.rng.IntN(len(n.w.machines)-1)) % len(n.w.machines)
	n.struck = append(n.struck, n.w.machines[i], n.w.machines[j])
	return n.w.machines[i], n.w.machines[j]
}

// hosts are all that m talks to.
func (n *nemesis) hosts(m *machine) (all []string) {
	for _, o := range n.w.machines {
		if o != m {
			all = append(all, o.ip)
		}
	}
	for i := range n.w.clients {
		all = append(all, n.w.clients[i].ip(i))
	}
	return all
}

func (n *nemesis) cut(from, to string, is bool) {
	n.w.net.shape(from, to, func(l *link) { l.cut = is })
}

// between shapes both directions of all links of m.
func (n *nemesis) between(m *machine, hosts []string, in, out bool, is bool) {
	for _, h := range hosts {
		if in {
			n.cut(h, m.ip, is)
		}
		if out {
			n.cut(m.ip, h, is)
		}
	}
}

func (n *nemesis) isolate(in, out bool) func() {
	m := n.machine()
	hosts := n.hosts(m)
	n.w.note("cut %s in=%v out=%v", m.name, in, out)
	n.between(m, hosts, in, out, true)
	return func() { n.between(m, hosts, in, out, false) }
}

// hold delays everything to and from m by 3 s, as if its process had been stopped but its timers still ran.
func (n *nemesis) hold(m *machine) (release func()) {
	n.w.note("hold what goes to and from %s", m.name)
	setDelay := func(delay time.Duration) {
		for _, h := range n.hosts(m) {
			n.w.net.shape(h, m.ip, func(l *link) { l.delay = delay })
			n.w.net.shape(m.ip, h, func(l *link) { l.delay = delay })
		}
	}
	setDelay(3 * time.Second)
	return func() { setDelay(0) }
}

var faults = []fault{
	{"closed-port", func(n *nemesis) func() { return n.closePort() }},
	{"cut-node", func(n *nemesis) func() { return n.isolate(true, true) }},
	{"cut-inbound", func(n *nemesis) func() { return n.isolate(true, false) }},
	{"cut-outbound", func(n *nemesis) func() { return n.isolate(false, true) }},
	{"cut-pair", func(n *nemesis) func() {
		a, b := n.pair()
		n.w.note("cut %s from %s", a.name, b.name)
		n.between(a, []string{b.ip}, true, true, true)
		return func() { n.between(a, []string{b.ip}, true, true, false) }
	}},
	{"cut-pair-one-way", func(n *nemesis) func() {
		a, b := n.pair()
		n.w.note("cut %s to %s", a.name, b.name)
		n.cut(a.ip, b.ip, true)
		return func() { n.cut(a.ip, b.ip, false) }
	}},
	{"cut-client", func(n *nemesis) func() {
		m, i := n.machine(), n.rng.IntN(len(n.w.clients))
		ip := n.w.clients[i].ip(i)
		n.w.note("cut %s from %s", m.name, n.w.clients[i].name)
		n.between(m, []string{ip}, true, true, true)
		return func() { n.between(m, []string{ip}, true, true, false) }
	}},
	{"cut-all", func(n *nemesis) func() {
		n.w.note("cut all nodes from each other")
		for _, a := range n.w.machines {
			for _, b := range n.w.machines {
				n.cut(a.ip, b.ip, a != b)
			}
		}
		return func() {
			for _, a := range n.w.machines {
				for _, b := range n.w.machines {
					n.cut(a.ip, b.ip, false)
				}
			}
		}
	}},
	{"crash", func(n *nemesis) func() { return n.crash(n.machine()) }},
	{"crash-two", func(n *nemesis) func() {
		a, b := n.pair()
		one, two := n.crash(a), n.crash(b)
		return func() { one(); two() }
	}},
	{"power-cut", func(n *nemesis) func() {
		var ends []func()
		for _, m := range n.w.machines {
			ends = append(ends, n.crash(m))
		}
		return func() {
			for _, f := range ends {
				f()
			}
		}
	}},
	{"slow", func(n *nemesis) func() {
		return n.shapeAll("slow", func(l *link) {
			l.delay, l.jitter = time.Duration(n.rng.Int64N(int64(60*time.Millisecond))), 20*time.Millisecond
		})
	}},
	{"lossy", func(n *nemesis) func() { return n.shapeAll("lossy", func(l *link) { l.loss = 0.2 * n.rng.Float64() }) }},
	{"twice", func(n *nemesis) func() {
		return n.shapeAll("duplicating", func(l *link) { l.dup, l.jitter = 0.3*n.rng.Float64(), 5*time.Millisecond })
	}},
	{"held", func(n *nemesis) func() { return n.hold(n.machine()) }},
	{"false-silence", func(n *nemesis) func() { return n.falseSilence() }},
	{"late-copies", func(n *nemesis) func() { return n.lateCopies() }},
	{"late-copies-tight-budget", func(n *nemesis) func() {
		one, two := n.lateCopies(), n.tightBudget()
		return func() { one(); two() }
	}},
	{"disk-stall", func(n *nemesis) func() { return n.breakDisk(nil, true) }},
	{"disk-error", func(n *nemesis) func() { return n.breakDisk(errors.New("input/output error"), false) }},
	{"disk-sync-error", func(n *nemesis) func() {
		m := n.machine()
		n.w.note("disk of %s: syncs fail", m.name)
		m.disk.failSyncs(errors.New("input/output error"))
		return func() { m.disk.repair() }
	}},
	{"power-cut-in-sync", func(n *nemesis) func() {
		// Of an append of several sectors, which is written in any order.
		m := n.machine()
		n.w.note("the power of %s will fail in a sync", m.name)
		m.disk.doom(n.rng.IntN(4 * sectorBytes))
		return func() { m.disk.doom(0) }
	}},
	{"crash-next-segment", func(n *nemesis) func() {
		m := n.machine()
		n.w.note("%s will crash when its list of segments changes", m.name)
		m.disk.doomList()
		return func() {} // a list does not change often
	}},
	{"disk-full", func(n *nemesis) func() { return n.breakDisk(syscall.ENOSPC, false) }},
	{"disk-low", func(n *nemesis) func() { return n.takeSpace(volumeSize.Reserve()) }},
	{"disk-nearly-full", func(n *nemesis) func() { return n.takeSpace(volumeSize.Floor()) }},
	{"erase", func(n *nemesis) func() { return n.erase() }},
	{"bit-flip", func(n *nemesis) func() { return n.damage((*simDisk).rot) }},
	{"lost-segment", func(n *nemesis) func() { return n.damage((*simDisk).loseSegment) }},
	{"damaged-database", func(n *nemesis) func() { return n.damageDatabase() }},
	{"deposed-leaders", func(n *nemesis) func() { return n.deposeLeaders() }},
	{"moved-addresses", func(n *nemesis) func() { return n.moveAddresses() }},
	{"late-votes", func(n *nemesis) func() { return n.lateVotes() }},
	{"crash-in-vote", func(n *nemesis) func() { return n.crashInVote() }},
	{"drain", func(n *nemesis) func() {
		m := n.machine()
		n.w.note("drain %s", m.name)
		n.ask(func(ctx context.Context, a *admin.Client) error {
			_, err := a.StartDrain(ctx, m.name, admin.DrainOptions{})
			return err
		})
		return func() {
			n.ask(func(ctx context.Context, a *admin.Client) error { return a.Undrain(ctx, m.name) })
		}
	}},
	{"voter-moved", func(n *nemesis) func() {
		a, b := n.pair()
		n.w.note("the vote of %s goes to %s", a.name, b.name)
		n.ask(func(ctx context.Context, adm *admin.Client) error {
			_, err := adm.Replace(ctx, admin.ReplaceRequest{Node: a.name, With: b.name})
			return err
		})
		return func() {}
	}},
	{"leader-moved", func(n *nemesis) func() {
		n.w.note("transfer leadership")
		n.ask(func(ctx context.Context, a *admin.Client) error { return a.TransferLeader(ctx) })
		return func() {}
	}},
	{"fence", func(n *nemesis) func() {
		m := n.machine()
		n.w.note("fence %s", m.name)
		n.ask(func(ctx context.Context, a *admin.Client) error { return a.Fence(ctx, m.name) })
		return func() {}
	}},
}

func (n *nemesis) ask(f func(context.Context, *admin.Client) error) {
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	a := n.w.admin()
	if err := f(ctx, a); err != nil {
		n.w.note("refused: %v", err)
	}
	_ = a.Close()
}

func (n *nemesis) crash(m *machine) func() {
	told := n.rng.IntN(2) == 0
	n.w.note("crash %s, peers get resets: %v", m.name, told)
	m.stop(told)
	return func() {
		n.w.note("start %s", m.name)
		m.boot()
	}
}

// damage harms the disk of one machine while it is down, or while all are. P2 allows that for a minority, so
// it only happens while the cluster is healthy.
func (n *nemesis) damage(harm func(*simDisk) string) (end func()) {
	st := n.noteRecovery()
	victim, all := n.machine(), n.rng.IntN(2) == 0
	var boots []func()
	for _, i := range n.rng.Perm(len(n.w.machines)) {
		if m := n.w.machines[i]; all || m == victim {
			boots = append(boots, n.crash(m))
		}
	}
	if n.w.isWhole(st) && n.w.harmed == nil {
		n.harm(victim, harm)
	}
	return func() {
		for _, boot := range boots {
			boot()
			time.Sleep(time.Duration(n.rng.Int64N(int64(3 * time.Second))))
		}
	}
}

// harm makes victim the only machine with a damaged disk.
func (n *nemesis) harm(victim *machine, harm func(*simDisk) string) {
	for _, m := range n.w.machines {
		m.disk.restore() // earlier rot that no start has noticed
	}
	if what := harm(victim.disk); what != "" {
		n.w.harmed = victim
		n.w.note("the disk of %s is damaged: %s", victim.name, what)
	}
}

func (n *nemesis) status() (st admin.Status) {
	n.ask(func(ctx context.Context, a *admin.Client) (err error) {
		st, err = a.Status(ctx)
		return err
	})
	return st
}

func (w *world) isWhole(st admin.Status) bool { return st.Healthy && len(st.Nodes) == len(w.machines) }

func (n *nemesis) shapeAll(what string, change func(*link)) func() {
	n.w.note("%s links", what)
	var hosts []string
	for _, m := range n.w.machines {
		hosts = append(hosts, m.ip)
	}
	for i, c := range n.w.clients {
		hosts = append(hosts, c.ip(i))
	}
	each := func(change func(*link)) {
		for _, a := range hosts {
			for _, b := range hosts {
				if a != b {
					n.w.net.shape(a, b, change)
				}
			}
		}
	}
	each(change)
	return func() { each(func(l *link) { l.delay, l.jitter, l.loss, l.dup = 0, 0, 0, 0 }) }
}

func (n *nemesis) breakDisk(err error, stalled bool) func() {
	m := n.machine()
	n.w.note("disk of %s: error %v, stalled %v", m.name, err, stalled)
	m.disk.break_(err, stalled)
	return func() { m.disk.repair() }
}

// stormRounds is how many rounds of trouble a storm has at most.
const stormRounds = 5

// closedPortRounds is how many rounds with a closed port precede each storm.
const closedPortRounds = 4

// run makes trouble for d: storms of some rounds each, with calm between them where
// the grade has it. Relays take the first part of each calm.
func (n *nemesis) run(d time.Duration) {
	end := time.Now().Add(d)
	relayer := n.relayer()
	for time.Now().Before(end) && !n.w.violated() {
		n.w.setStorm(true)
		// This fault has many kinds, of which few matter. It would be too rare if it were only drawn.
		if i := slices.IndexFunc(n.faults, func(f fault) bool { return f.name == "closed-port" }); i >= 0 {
			for range closedPortRounds {
				n.judgedRound(n.faults[i])
			}
		}
		n.storm(n.faultsOfStorm())
		if relayer == nil {
			continue
		}
		var calm time.Duration
		if n.w.grade.calm > 0 {
			time.Sleep(time.Duration(n.rng.Int64N(int64(20 * time.Second)))) // clients go on
			n.w.restartFallen()
			calm = time.Duration(n.rng.Int64N(int64(2 * n.w.grade.calm)))
		}
		n.w.setStorm(false)
		calmEnds := time.Now().Add(min(time.Until(end), calm))
		relayer.runRelays(min(time.Until(end), max(time.Second, calm*3/4)))
		time.Sleep(time.Until(calmEnds))
	}
	n.w.setStorm(true)
}

// faultsOfStorm returns the faults that the next storm draws from. Every fourth storm, in the mean, has only late copies:
// they do harm only while the cluster commits, which most other faults prevent (Groce et al., "Swarm Testing", ISSTA 2012).
func (n *nemesis) faultsOfStorm() []fault {
	late := slices.DeleteFunc(slices.Clone(n.faults), fault.isOtherThanLate)
	if len(late) > 0 && n.rng.IntN(4) == 0 {
		return late
	}
	return n.faults
}

func (f fault) isOtherThanLate() bool { return !strings.HasPrefix(f.name, "late-copies") }

// storm is some rounds of these faults. If they are only late copies, no machine crashes by itself meanwhile: it would
// stay down until the round ends, and the cluster would often be without a majority.
func (n *nemesis) storm(faults []fault) {
	if !slices.ContainsFunc(faults, fault.isOtherThanLate) {
		defer n.w.suspendCrashes()()
	}
	for range 1 + n.rng.IntN(stormRounds) {
		n.round(faults)
	}
}

// suspendCrashes keeps the disks from crashing their machines at random, until resume is called.
func (w *world) suspendCrashes() (resume func()) {
	setLucky := func(is bool) {
		for _, m := range w.machines {
			m.disk.setLucky(is)
		}
	}
	setLucky(true)
	return func() { setLucky(false) }
}

// round is some of these faults at a time, and then none.
func (n *nemesis) round(faults []fault) {
	time.Sleep(time.Duration(n.rng.Int64N(int64(20 * time.Second))))
	var ends []func()
	count := 1 + n.rng.IntN(2)
	for range count {
		f := faults[n.rng.IntN(len(faults))]
		if count == 1 && slices.Contains(minorityFaults, f.name) && n.judgedRound(f) {
			return
		}
		n.w.countFault(f.name)
		ends = append(ends, f.start(n))
		time.Sleep(time.Duration(n.rng.Int64N(int64(2 * time.Second))))
	}
	time.Sleep(time.Duration(n.rng.Int64N(int64(20 * time.Second))))
	for _, f := range ends {
		f()
	}
	n.w.note("healed")
	n.w.restartFallen()
}

// restartFallen starts again those that stopped by themselves.
func (w *world) restartFallen() {
	for _, m := range w.machines {
		if fell, why := m.fallen(); fell {
			w.note("%s had stopped by itself: %v", m.name, why)
			m.end()
			switch {
			case damaged(why) && !m.disk.isRotten():
				w.violation("%s takes its disk for damaged, which it is not: %v", m.name, why)
			case blames(why) && m.disk.well():
				w.violation("%s takes its disk for bad, which it is not: %v", m.name, why)
			}
			m.boot()
		}
	}
}

// move moves sessions about, all the while.
func (w *world) move(ctx context.Context, ids []string, rng *rand.Rand, done *sync.WaitGroup) {
	done.Go(func() {
		a := w.admin()
		defer func() { _ = a.Close() }()
		for ctx.Err() == nil {
			if !w.pause(ctx.Done(), rng, 4*time.Second) {
				return
			}
			id, to := ids[rng.IntN(len(ids))], w.machines[rng.IntN(len(w.machines))].name
			c, cancel := context.WithTimeout(ctx, 15*time.Second)
			info, err := a.Migrate(c, admin.MigrateRequest{Session: id, To: to})
			cancel()
			w.mu.Lock()
			if err == nil {
				w.faults["moved"]++
			}
			w.mu.Unlock()
			w.note("move %s to %s: %v", id, to, errOr(err, info.State))
		}
	})
}

// damaged reports that an error blames what the disk holds.
func damaged(err error) bool { return errors.Is(err, raftlog.ErrDamaged) }

// blames reports that an error says that the disk failed.
func blames(err error) bool {
	return err != nil && strings.Contains(err.Error(), "the disk failed") && !strings.Contains(err.Error(), errPower.Error())
}

func errOr(err error, s string) string {
	if err != nil {
		return fmt.Sprint(err)
	}
	return s
}
