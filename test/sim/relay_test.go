package sim

import (
	"math"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/baton-cluster/baton/admin"
)

// A round of a storm ends all its faults at once, so the cluster recovers from each before the next round. In a relay
// each fault begins before the former has ended, and most of them strike the same machine. So a node meets a fault with
// what the former has left in its files. Relays run under little load and on slow disks, where the cluster
// needs some time to overtake a log that has gone astray.

// relayFaults names the faults of relays, and says how often each is drawn.
var relayFaults = map[string]int{
	"deposed-leaders": 8, "damaged-database": 8,
	"crash": 1, "cut-node": 1, "lost-segment": 1, "leader-moved": 1, "voter-moved": 1,
}

// relaySyncMax bounds how much longer a sync takes during a relay. It is too short for a fault of the disk.
const relaySyncMax = 900 * time.Millisecond

// relayer returns the nemesis of the relays, or nil if the run has none. A run without calm has them only if it names
// their chief fault, or they would take most of its time.
func (n *nemesis) relayer() *nemesis {
	if n.w.grade.calm == 0 && !strings.Contains(os.Getenv(envFaults), "deposed-leaders") {
		return nil
	}
	r := &nemesis{w: n.w, rng: rand.New(rand.NewPCG(n.w.seed, 8))}
	for _, f := range n.faults {
		r.faults = append(r.faults, slices.Repeat([]fault{f}, relayFaults[f.name])...)
	}
	return r
}

// runRelays runs one relay after the other, for at least d. A search may have drawn none of their faults.
func (n *nemesis) runRelays(d time.Duration) {
	for end := time.Now().Add(d); len(n.faults) > 0 && time.Now().Before(end) && !n.w.violated(); {
		n.relay()
	}
}

func (n *nemesis) relay() {
	a := n.w.admin()
	if err := n.w.awaitHealthy(a); err != nil { // disks may still crash their nodes, so only the end of the run judges that
		n.w.note("%v", err)
	}
	_ = a.Close()
	st := n.noteRecovery()
	n.suspect = n.machine()
	if i := slices.IndexFunc(n.w.machines, func(m *machine) bool { return m.name == st.Leader }); i >= 0 && n.rng.IntN(8) > 0 {
		n.suspect = n.w.machines[i]
	}
	slow := time.Duration(n.rng.Int64N(int64(relaySyncMax)))
	n.w.note("a relay begins, mostly on %s; syncs take %v longer", n.suspect.name, slow)
	n.slowDisks(slow)
	endFormer := func() {}
	var f fault
	for range 3 + n.rng.IntN(4) {
		f = n.drawOtherThan(f)
		n.w.countFault(f.name)
		end := f.start(n)
		endFormer()
		endFormer = end
		n.w.restartFallen()
		n.awaitEntries(4+n.rng.IntN(20), n.drawSeconds(10, 25))
	}
	endFormer()
	time.Sleep(n.drawSeconds(2, 10))
	n.slowDisks(0)
	n.suspect = nil
	n.w.note("healed")
	n.w.restartFallen()
}

// awaitEntries waits until about count entries have reached the logs, but at most for limit.
func (n *nemesis) awaitEntries(count int, limit time.Duration) {
	appended := func() (sum int) {
		for _, m := range n.w.machines {
			sum += m.disk.entriesAppended()
		}
		return sum
	}
	want := appended() + count*votersCount
	for end := time.Now().Add(limit); appended() < want && time.Now().Before(end); {
		time.Sleep(100 * time.Millisecond)
	}
}

// drawOtherThan draws a fault. It is former only if there is no other.
func (n *nemesis) drawOtherThan(former fault) fault {
	others := slices.DeleteFunc(slices.Clone(n.faults), func(f fault) bool { return f.name == former.name })
	if len(others) == 0 {
		return former
	}
	return others[n.rng.IntN(len(others))]
}

func (n *nemesis) slowDisks(by time.Duration) {
	for _, m := range n.w.machines {
		m.disk.slowDown(by)
	}
}

// drawSeconds draws each order of magnitude between lo and hi equally often.
func (n *nemesis) drawSeconds(lo, hi float64) time.Duration {
	return time.Duration(lo * math.Pow(hi/lo, n.rng.Float64()) * float64(time.Second))
}

// noteRecovery notes if the cluster has recovered from all damage, and returns its status.
func (n *nemesis) noteRecovery() admin.Status {
	st := n.status()
	if n.w.isWhole(st) && !slices.ContainsFunc(n.w.machines, func(m *machine) bool { return m.running() == nil }) {
		n.w.harmed = nil
	}
	return st
}

// deposeLeaders cuts each node off whenever it appends an entry, until it no longer leads. Votes pass, so leaders follow
// each other and pile up entries that are never committed. Mostly the nodes reach each other only through one of them,
// which then wins all elections. It returns after some elections.
func (n *nemesis) deposeLeaders() (end func()) {
	hub := n.machine()
	star := n.rng.IntN(8) > 0
	n.w.note("depose each leader at its first append; all links go through %s: %v", hub.name, star)
	cutSpokes := func(is bool) {
		for _, a := range n.w.machines {
			for _, b := range n.w.machines {
				if star && a != b && a != hub && b != hub {
					n.cut(a.ip, b.ip, is)
				}
			}
		}
	}
	cutSpokes(true)
	d := &deposer{n: n, cut: map[*machine]bool{}}
	for _, m := range n.w.machines {
		m.disk.watchAppends(func() { d.depose(m) })
	}
	time.Sleep(n.drawSeconds(25, 70))
	return func() {
		for _, m := range n.w.machines {
			m.disk.watchAppends(nil)
		}
		cutSpokes(false)
	}
}

// deposer cuts nodes off for a moment.
type deposer struct {
	n *nemesis

	mu  sync.Mutex
	cut map[*machine]bool
}

// leaderLeases is longer than a leader of each profile stays without a majority.
var leaderLeases = map[string]time.Duration{"lan": time.Second, "wan": 3 * time.Second}

// depose drops what m sends to the other nodes, until it has stepped down.
func (d *deposer) depose(m *machine) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.cut[m] {
		return
	}
	d.cut[m] = true
	w := d.n.w
	d.mute(m, true)
	w.spawn(func() {
		time.Sleep(leaderLeases[w.profile] + 2*m.disk.slowness()) // a new leader first appends twice
		d.mu.Lock()
		defer d.mu.Unlock()
		for _, o := range w.machines {
			w.net.resetStreams(m.ip, o.ip) // or they would deliver the entries now
		}
		d.mute(m, false)
		d.cut[m] = false
	})
}

func (d *deposer) mute(m *machine, is bool) {
	for _, o := range d.n.w.machines {
		if o != m {
			d.n.w.net.shape(m.ip, o.ip, func(l *link) { l.muted = is })
		}
	}
}

// damageDatabase damages the checkpoint of a machine while it is down, unless another machine has damage.
func (n *nemesis) damageDatabase() (end func()) {
	m := n.machine()
	if n.w.harmed != nil && n.w.harmed != m {
		n.noteRecovery()
	}
	end = n.crash(m)
	if n.w.harmed == nil || n.w.harmed == m {
		n.harm(m, func(d *simDisk) string { return d.damageCheckpoints(filepath.Join(n.w.dir, m.name)) })
	}
	return end
}
