package sim

import (
	"context"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/handlers"
	"github.com/baton-cluster/baton/pki"
	"github.com/baton-cluster/baton/server"
	"github.com/baton-cluster/baton/test/rig"
)

// world is one cluster with its clients, in a synctest bubble.
type world struct {
	t         *testing.T
	seed      uint64
	grade     grade
	profile   string
	lease     time.Duration
	start     time.Time
	rng       *rand.Rand
	net       *network
	dog       *watchdog
	dir       string
	machines  []*machine
	clients   []*client
	jobs      sync.WaitGroup
	ctx       context.Context // ends when the world closes
	cancel    context.CancelFunc
	workflows *workflowModel
	trueRates bool // all clocks run at the true rate, so no alarm may be early
	realFiles bool // the nodes use realFiles, and not their simDisks
	// confirmMove is the ConfirmMove of the nodes that start from now on.
	confirmMove func(context.Context, server.MoveOffer) server.Confirmation
	// configure, if set, changes the Config of each node.
	configure func(*machine, *server.Config)
	// install, if set, adds to the application of each node.
	install   func(*world, *handlers.Mux)
	committed atomic.Pointer[func(m *machine, command, session string)] // see onCommit
	// harmed is the machine whose disk was damaged, until the cluster is known to have recovered. Only nemeses use it.
	harmed *machine

	mu      sync.Mutex
	notes   []string
	faults  map[string]int
	violate []string
	weather weather
}

// notesMax is how many events are printed when a run fails.
const notesMax = 400

func newWorld(t *testing.T, seed uint64, g grade, dog *watchdog) *world {
	w := &world{
		t: t, seed: seed, grade: g, start: time.Now(), rng: rand.New(rand.NewPCG(seed, 1)), net: newNetwork(seed),
		dir: t.TempDir(), faults: map[string]int{}, dog: dog,
	}
	w.ctx, w.cancel = context.WithCancel(context.Background())
	w.workflows = newWorkflowModel(w)
	w.weather = weather{storm: true, change: make(chan struct{})}
	w.profile, w.lease = g.draw(rand.New(rand.NewPCG(seed, 6)))
	rig.Must(t, pki.Init(w.pki()))
	for i := range machinesCount {
		w.addMachine(&machine{w: w, name: fmt.Sprintf("n%d", i+1), ip: fmt.Sprintf("127.0.1.%d", i+1)})
	}
	return w
}

// addMachine gives a machine a disk, clocks and a certificate.
func (w *world) addMachine(m *machine) {
	m.disk = newSimDisk(w.seed+uint64(len(w.machines))<<32, w.count, m.die, m.violation)
	m.clock = clock{
		start: w.start,
		rate:  1 + driftMax*(2*w.rng.Float64()-1),
		wall:  time.Duration(w.rng.Int64N(int64(24*time.Hour))) - 12*time.Hour, // any two agree within a day (P11)
		steps: &steps{},
		dog:   w.dog,
	}
	rig.Must(w.t, pki.Issue(w.pki(), m.name, []string{m.ip}))
	w.machines = append(w.machines, m)
	if w.trueRates {
		m.clock.makeTrue()
	}
}

// Three of the machines vote, the fourth is a spare: votes move between them.
const (
	machinesCount = 4
	votersCount   = 3
	// replaceAfter is short, so that the autopilot gets something to do.
	replaceAfter = 15 * time.Second
)

// driftMax is how far a clock's rate is from true at most: any two are within
// what leases allow for, 1.2 to 1, and may come close to it.
const driftMax = 0.09

func (w *world) pki() string { return filepath.Join(w.dir, "pki") }

func (w *world) config(m *machine) server.Config {
	var join []string
	for _, o := range w.machines {
		if o.cell == "" || o.cell == m.cell {
			join = append(join, o.mgmt())
		}
	}
	cfg := server.Config{
		Name:             m.name,
		Cell:             m.cell,
		Zone:             m.zone,
		Data:             filepath.Join(w.dir, m.name),
		PKI:              w.pki(),
		UserAddr:         m.user(),
		MgmtAddr:         m.mgmt(),
		Redis:            server.Redis{Addr: m.redis()},
		Web:              &server.Web{},
		Join:             join,
		Expect:           votersCount,
		TargetVoters:     votersCount,
		ReplaceDeadAfter: replaceAfter,
		Mux:              w.application(),
		Authorize:        authorize,
		Network:          w.host(m.ip),
		Clock:            m.clock,
		Disk:             m.disk,
		HoldNotice:       m.hold,
		ConfirmMove:      w.confirmMove,
		SleepAfter:       w.grade.sleepAfter,
		Log:              newStoryLog(m),
	}
	if w.realFiles {
		cfg.Disk = realFiles
	}
	if w.install != nil {
		w.install(w, cfg.Mux)
	}
	if w.configure != nil {
		w.configure(m, &cfg)
	}
	if m.build != nil {
		m.build(cfg.Mux)
	}
	if os.Getenv("BATON_SIM_LOG") != "" {
		cfg.Log = slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelDebug}))
	}
	if w.install != nil {
		cfg.Log = slog.New(commitWatcher{cfg.Log.Handler(), m})
	}
	return w.drawn(cfg)
}

func (w *world) spawn(f func()) {
	w.jobs.Go(f)
}

// note keeps what happened, for the story of a run that fails.
func (w *world) note(format string, args ...any) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.notes = append(w.notes, fmt.Sprintf("%10.3fs  ", time.Since(w.start).Seconds())+fmt.Sprintf(format, args...))
	if len(w.notes) > notesMax {
		w.notes = w.notes[1:]
	}
}

// violation notes that a promise was broken.
func (w *world) violation(format string, args ...any) {
	w.note("VIOLATION "+format, args...)
	w.mu.Lock()
	defer w.mu.Unlock()
	w.violate = append(w.violate, fmt.Sprintf(format, args...))
}

// count adds to what befell the cluster.
func (w *world) count(kind string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.faults[kind]++
}

// faultsInjected counts the faults of all worlds in this process, for make search.
var faultsInjected atomic.Int64

// countFault is count for a fault that a test injects.
func (w *world) countFault(kind string) {
	faultsInjected.Add(1)
	w.count(kind)
}

func (w *world) violated() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return len(w.violate) > 0
}

func (w *world) story() string {
	w.mu.Lock()
	defer w.mu.Unlock()
	return strings.Join(w.notes, "\n")
}

const adminIP = "127.0.1.200"

// admin asks all nodes, from a host of its own.
func (w *world) admin() *admin.Client { return w.adminOf(w.machines...) }

// adminOf asks only some nodes.
func (w *world) adminOf(machines ...*machine) *admin.Client {
	var addrs []string
	for _, m := range machines {
		addrs = append(addrs, m.mgmt())
	}
	a, err := admin.Dial(context.Background(), admin.Config{
		Addrs: addrs, PKI: w.pki(), Network: w.host(adminIP), Clock: clock{start: w.start, rate: 1},
	})
	rig.Must(w.t, err)
	return a
}

// healthyWithin is how long a healed cluster may take to be whole again, in
// virtual time: it is liveness's bound, not a claim about speed.
const healthyWithin = 3 * time.Minute

// awaitHealthy waits until all nodes serve and the cluster says that it is well.
func (w *world) awaitHealthy(a *admin.Client) error {
	limit := time.Now().Add(healthyWithin)
	var last error
	for time.Now().Before(limit) {
		w.restartFallen() // one whose disk hung may still be stopping
		ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
		st, err := a.Status(ctx)
		cancel()
		last = err
		if err == nil && st.Healthy && len(st.Nodes) == len(w.machines) {
			well := true
			for _, n := range st.Nodes {
				well = well && n.Reachable && n.State == "active"
				if n.State == "draining" { // a drained node that was fenced comes back drained
					w.undrain(a, n.Name)
				}
			}
			if well {
				return nil
			}
		}
		if err == nil {
			last = fmt.Errorf("healthy: %v, leader %q, %+v", st.Healthy, st.Leader, st.Nodes)
		}
		time.Sleep(500 * time.Millisecond)
	}
	return fmt.Errorf("the healed cluster was not healthy within %v: %w", healthyWithin, last)
}

func (w *world) undrain(a *admin.Client, node string) {
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	if err := a.Undrain(ctx, node); err != nil {
		w.note("undrain %s: %v", node, err)
	}
}

// close ends everything that lives in the bubble.
func (w *world) close() {
	w.cancel()
	for _, c := range w.clients {
		c.close()
	}
	for _, m := range w.machines {
		m.disk.repair()
		m.end()
	}
	w.jobs.Wait()
	// memberlist's Shutdown does not wait for probes that are under way; time
	// stands still once the bubble's first goroutine has returned.
	time.Sleep(lingering)
}

// lingering is longer than any abandoned wait lasts.
const lingering = time.Minute
