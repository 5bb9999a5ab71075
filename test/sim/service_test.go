package sim

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/test/rig"
)

// serviceTime returns the documented time within which each session is served again after a fault of a minority (P11).
// It is stretched for the slowest clock that a machine may have.
func (w *world) serviceTime() time.Duration {
	limit, lease := 5*time.Second, 250*time.Millisecond
	if w.profile == "wan" {
		limit, lease = 15*time.Second, 3*time.Second
	}
	limit += 3 * max(w.lease-lease, 0)
	return time.Duration(float64(limit) / (1 - driftMax))
}

// witness is a session that shows whether the cluster serves during a fault.
type witness struct {
	*ledger
	home    *machine // it is moved there before each fault
	session *baton.Session
}

// serviceProbe has a witness for each machine.
type serviceProbe struct {
	w         *world
	witnesses []witness
}

// newServiceProbe opens the witnesses with the given client.
func (w *world) newServiceProbe(c *client) *serviceProbe {
	j := &serviceProbe{w: w}
	for _, m := range w.machines {
		id := "witness-" + m.name
		s, err := c.c.Open(c.within(patience), baton.OpenOptions{ID: id, Shared: true, TTL: baton.TTLNever})
		rig.Must(w.t, err)
		j.witnesses = append(j.witnesses, witness{&ledger{w: w, id: id, errs: map[string]int{}}, m, s})
	}
	return j
}

// place moves each witness to its home.
func (j *serviceProbe) place(a *admin.Client) error {
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	for _, wit := range j.witnesses {
		if _, err := wit.session.Put(ctx, "seated", nil); err != nil {
			return err
		}
		if wit.session.Owner().Name == wit.home.name {
			continue
		}
		if _, err := a.Migrate(ctx, admin.MigrateRequest{Session: wit.id, To: wit.home.name}); err != nil {
			return err
		}
	}
	return nil
}

// writePath is one way in which a caller writes to a witness.
type writePath struct {
	name  string
	write func(ctx context.Context, wit witness) error
}

// pathsVia returns the paths of the client that has been attached all along, and of a back end on the node via.
func pathsVia(via *machine) []writePath {
	node := via.running()
	return []writePath{
		{"an attached client", func(ctx context.Context, wit witness) error {
			_, err := wit.session.Put(ctx, "attached", nil)
			return err
		}},
		{"a back end on " + via.name, func(ctx context.Context, wit witness) error {
			wit.issue()
			reply, err := node.Call(ctx, wit.id, "count up", nil)
			if err != nil {
				wit.fail(err, true)
				return err
			}
			sum, _ := strconv.ParseInt(string(reply), 10, 64)
			wit.ack(sum)
			return nil
		}},
	}
}

// pathOfLargeValues writes values that need several full packets.
var pathOfLargeValues = writePath{"a client with large values", func(ctx context.Context, wit witness) error {
	_, err := wit.session.Put(ctx, "large", randomBytes(4*packetBytes))
	return err
}}

// pathOfNewSessions does not write to the witness, but to a new session for which it prefers the witness's home.
func pathOfNewSessions(c *client) writePath {
	return writePath{"a new session beside it", func(ctx context.Context, wit witness) error {
		session, err := c.c.Open(ctx, baton.OpenOptions{Node: wit.home.name, TTL: time.Minute})
		if err != nil {
			return err
		}
		_, err = session.Put(ctx, "first", nil)
		go func() { _ = session.Destroy(c.within(callTime)) }() // that is no part of the wait
		return err
	}}
}

// writeEvery is the pause between the writes of one path to one witness.
const writeEvery = time.Second

// wait is how long a write took.
type wait struct {
	took          time.Duration
	path, session string
}

func (w wait) String() string {
	return fmt.Sprintf("%d ms (%s, %s)", w.took.Milliseconds(), w.session, w.path)
}

// demandService writes to all witnesses on all paths for d. It returns the writes that were not served within
// serviceTime, and the longest wait of the others. Meanwhile a reader at each witness's home checks for stale reads.
func (j *serviceProbe) demandService(paths []writePath, d time.Duration) (failures []string, longest wait) {
	end := time.Now().Add(d)
	reading, stopReading := context.WithCancel(context.Background())
	var mu sync.Mutex
	var readers, writers sync.WaitGroup
	for _, wit := range j.witnesses {
		readers.Go(func() { j.readAtHome(reading, wit) })
		for _, path := range paths {
			writers.Go(func() {
				took, err := j.writeUntil(end, path, wit)
				mu.Lock()
				defer mu.Unlock()
				if took > longest.took {
					longest = wait{took, path.name, wit.id}
				}
				if err != nil {
					failures = append(
						failures,
						fmt.Sprintf("%s took no write of %s within %v: %v", wit.id, path.name, j.w.serviceTime(), err),
					)
				}
			})
		}
	}
	writers.Wait()
	stopReading()
	readers.Wait()
	return failures, longest
}

// writeUntil writes until end, or until a write fails. It returns the longest wait for a write that was served.
func (j *serviceProbe) writeUntil(end time.Time, path writePath, wit witness) (longest time.Duration, err error) {
	for ; time.Now().Before(end); time.Sleep(writeEvery) {
		began := time.Now()
		ctx, cancel := context.WithTimeout(context.Background(), j.w.serviceTime())
		err = path.write(ctx, wit)
		if wire.CodeOf(err) == wire.Code_CLIENT_GONE { // the fault has fenced the caller's node, and it may call again
			err = path.write(ctx, wit)
		}
		cancel()
		if err != nil {
			break
		}
		longest = max(longest, time.Since(began))
	}
	return longest, err
}

// readAtHome reads a witness on the node of its home until ctx ends, and never writes. A client that also wrote would
// block at a node that is cut off, or leave it, and so would never see a stale read there.
func (j *serviceProbe) readAtHome(ctx context.Context, wit witness) {
	node := wit.home.running()
	pause := max(j.w.lease, 250*time.Millisecond) / 8
	for node != nil && sleepFor(ctx, pause) == nil {
		floor := wit.floor()
		if reply, err := node.Query(ctx, wit.id, "count", nil); err == nil {
			count, _ := strconv.ParseInt(string(reply), 10, 64)
			wit.read(floor, count, "a stale reader", "at "+wit.home.name)
		}
	}
}

// minorityFaults names the faults that leave a majority of the voters working, if they come alone.
var minorityFaults = []string{
	"closed-port", "cut-node", "cut-inbound", "cut-outbound", "cut-pair", "cut-pair-one-way", "crash", "held", "false-silence",
	"disk-stall", "disk-error", "disk-sync-error", "disk-full",
}

// judgedRound is a round with a single fault of a minority, during which all sessions must be served (P11). It first lets the
// cluster recover from earlier faults. If it does not recover, judgedRound reports false and starts no fault.
func (n *nemesis) judgedRound(f fault) bool {
	w := n.w
	if n.serviceProbe == nil || w.violated() {
		return false
	}
	defer w.suspendCrashes()() // a power cut at a random write would be a second fault
	a := w.admin()
	defer func() { _ = a.Close() }()
	if err := w.awaitHealthy(a); err != nil {
		w.note("no verdict on service: %v", err)
		return false
	}
	st := n.status()
	if !w.isWhole(st) {
		return false
	}
	if err := n.serviceProbe.place(a); err != nil {
		w.note("the witnesses stay where they are: %v", err)
	}
	if n.rng.IntN(2) == 0 {
		n.suspect = w.machines[slices.IndexFunc(w.machines, func(m *machine) bool { return m.name == st.Leader })]
	}
	n.struck = nil
	w.countFault(f.name)
	w.count("judged")
	end := f.start(n)
	n.suspect = nil
	spared := slices.DeleteFunc(slices.Clone(w.machines), func(m *machine) bool { return slices.Contains(n.struck, m) })
	hasFallen := func(m *machine) bool { // by a fault of an earlier round, which waits for a write to the disk
		fell, _ := m.fallen()
		return fell || m.running() == nil
	}
	mustRun := spared
	if len(n.struck) > 1 { // a fault of the link between two machines
		mustRun = w.machines
	}
	if !slices.ContainsFunc(mustRun, hasFallen) {
		failures, _ := n.serviceProbe.demandService(pathsVia(spared[n.rng.IntN(len(spared))]), w.serviceTime())
		if len(failures) > 0 && !slices.ContainsFunc(mustRun, hasFallen) {
			w.violation("no service during the fault %s: %s", f.name, failures[0])
		}
	}
	end()
	w.note("healed")
	w.restartFallen()
	return true
}
