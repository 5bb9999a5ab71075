package sim

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/handlers"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/server"
	"github.com/baton-cluster/baton/test/rig"
)

// cellSize is the number of machines of each cell but the first, which also has a spare.
const cellSize = 3

// planCell adds the machines of a cell, without starting them.
func (w *world) planCell(name string) (added []*machine) {
	for range cellSize {
		i := len(w.machines)
		m := &machine{w: w, name: fmt.Sprintf("%s-%d", name, len(added)+1), ip: fmt.Sprintf("127.0.%d.%d", 2+i/200, 1+i%200), cell: name}
		w.addMachine(m)
		added = append(added, m)
	}
	return added
}

// machinesOf returns the machines of a cell. The first cell's name is empty.
func (w *world) machinesOf(cell string) []*machine {
	return slices.DeleteFunc(slices.Clone(w.machines), func(m *machine) bool { return m.cell != cell })
}

// running returns the machine's node, or nil if it does not serve.
func (m *machine) running() *server.Node {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.dead {
		return nil
	}
	return m.node
}

// await polls until done returns nil, for at most limit of virtual time or until a violation.
func (w *world) await(limit time.Duration, what string, done func() error) {
	w.t.Helper()
	for end := time.Now().Add(limit); !w.violated(); time.Sleep(250 * time.Millisecond) {
		err := done()
		if err == nil {
			return
		}
		if time.Now().After(end) {
			w.violation("no %s within %v: %v", what, limit, err)
		}
	}
	w.t.Fatalf("%s\nwhat happened:\n%s", strings.Join(w.violate, "\n"), w.story())
}

// startAll starts machines, and waits until their nodes serve.
func (w *world) startAll(machines []*machine) {
	for _, m := range machines {
		m.boot()
	}
	w.await(healthyWithin, "start", func() error {
		for _, m := range machines {
			_, why := m.fallen()
			if m.running() == nil {
				return fmt.Errorf("%s does not serve: %v", m.name, why)
			}
		}
		return nil
	})
}

// settleWithin bounds all handoffs of one change of the cells, with their faults.
const settleWithin = 4 * time.Minute

// changeCells repeats a request until it is accepted, and waits until each cell has its share.
func (s *stage) changeCells(what string, request func(context.Context) error) {
	s.note("%s", what)
	s.await(healthyWithin, "response to "+what, func() error { return request(s.c.within(callTime)) })
	s.await(settleWithin, "end of "+what, func() error {
		st, err := s.admin.Cells(s.c.within(callTime))
		if err == nil && !st.Settled {
			err = fmt.Errorf("%+v", st)
		}
		return err
	})
}

// growAndShrink takes a cluster from one cell to three and back, under all kinds of load.
func growAndShrink(t *testing.T, seed uint64, faulty bool) {
	probes := newCellProbes()
	prepare := func(w *world) {
		w.install = probes.install
		if seed%2 == 0 {
			w.useTrueRates()
		}
	}
	preparedScene(t, seed, lightLAN.sleepy(), prepare, func(s *stage) {
		ledgers, secrets := s.load()
		accounts, accountIDs := s.openBank(s.c, 12, 2*time.Second)
		s.loadPrivatePushes()
		s.loadListings()
		talks := s.loadTalks(4)
		workflows := s.loadWorkflows(3)
		added := slices.Concat(s.planCell("b"), s.planCell("c"))
		defer t.Log(s.loadSleepers(s.admin, s.machines, 6))
		probes.start(s)
		trouble := &handoffNemesis{
			w:        s.world,
			rng:      rand.New(rand.NewPCG(seed, 7)),
			fired:    map[string]int{},
			last:     map[string]time.Time{},
			troubled: map[*machine]bool{},
		}
		s.onCommit(func(m *machine, command, session string) {
			probes.notice(session)
			if faulty {
				trouble.afterCommit(m, command)
			} else if command == "import_sessions" {
				probes.bumpImported(m, session)
			}
		})
		ctx, stop := context.WithCancel(context.Background())
		defer stop()
		var movers sync.WaitGroup
		if faulty {
			s.move(ctx, slices.Concat(accountIDs, probes.watched, talks.Sessions, workflows.ids), rand.New(rand.NewPCG(seed, 4)), &movers)
		}
		trouble.delayBetweenCells(10 * time.Millisecond)
		s.startAll(added)
		checkEpochs := func() {}
		if !faulty {
			checkEpochs = probes.openWitnesses()
		}
		s.changeCells("balance", s.admin.BalanceCells)
		checkEpochs()
		time.Sleep(5 * time.Second)
		probes.replayTokens()
		if !faulty && !slices.Contains([]string{"b", "c"}, s.cellOf(privatePushesID)) {
			t.Error("the session with private pushes was not handed off: give it another id")
		}
		for _, cell := range []string{"b", "c"} {
			s.changeCells("removal of "+cell, func(ctx context.Context) error {
				if err := s.admin.RemoveCell(ctx, cell); wire.CodeOf(err) != wire.Code_UNKNOWN_CELL {
					return err
				}
				return nil
			})
		}
		stop()
		movers.Wait()
		trouble.end()
		probes.finish(faulty)
		for _, m := range added {
			m.stop(true)
		}
		s.machines = s.machinesOf("")
		s.settle(nil, s.admin, ledgers, secrets)
		counts := s.settleBank(accounts)
		streams := s.settleTalks(talks, s.admin)
		workflows.settle(s.admin)
		r := s.result(ledgers)
		r.Messages, r.Closed = streams.Taken+streams.Received, streams.Closed
		t.Logf("%v; bank %+v; %v", r, counts, probes)
		if faulty {
			trouble.checkCoverage()
			return
		}
		delete(r.Failed, baton.CodeCancelled.String())
		if len(r.Failed) > 0 {
			t.Errorf("calls have failed without any fault: %v\nwhat happened:\n%s", r.Failed, s.story())
		}
	})
}

// TestCellsGrowAndShrinkUnnoticed: without faults no call fails, and no live state is lost.
func TestCellsGrowAndShrinkUnnoticed(t *testing.T) {
	if testing.Short() {
		t.Skip("make sim-scenes runs it")
	}
	growAndShrink(t, 1, false)
}

// TestCellsGrowAndShrink: no promise breaks while leaders, sources and targets crash and cells are partitioned.
func TestCellsGrowAndShrink(t *testing.T) {
	if testing.Short() {
		t.Skip("make search runs it")
	}
	for _, seed := range parseSeeds(t, setting(envSeeds, seedDefault)) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) { growAndShrink(t, seed, true) })
	}
}

// TestStoppedCell: each of two cells is stopped in turn, the first one included.
func TestStoppedCell(t *testing.T) {
	install := func(w *world, mux *handlers.Mux) {
		mux.Handle("send", func(tx *handlers.Tx, to []byte) ([]byte, error) {
			n, err := tx.Incr("sent", 1)
			if err != nil {
				return nil, err
			}
			return nil, tx.Send(string(to), "receive", strconv.AppendInt(nil, n, 10))
		})
		mux.Handle("receive", func(tx *handlers.Tx, number []byte) ([]byte, error) {
			if n, _ := tx.Incr("received", 1); strconv.FormatInt(n, 10) != string(number) {
				w.violation("%s: message %s has arrived in place %d", tx.Session(), number, n)
			}
			return nil, nil
		})
	}
	sceneWith(t, 1, lightLAN, install, func(s *stage) {
		s.startAll(slices.Concat(s.planCell("b"), s.planCell("c")))
		s.changeCells("balance", s.admin.BalanceCells)
		for _, victim := range []string{"", "b"} {
			s.stopCell(victim)
		}
	})
}

// stopCell checks the other cells while one is stopped, and the messages to it afterwards.
func (s *stage) stopCell(victim string) {
	t, c := s.t, s.newClient(len(s.clients))
	inCell := map[string]*baton.Session{}
	for i := 0; len(inCell) < 3; i++ {
		session, err := c.c.Open(c.within(patience), baton.OpenOptions{ID: fmt.Sprint("beside-", victim, i), Shared: true})
		rig.Must(t, err)
		inCell[s.named(session.Owner().Name).cell] = session
	}
	lost, sender := inCell[victim], inCell["c"]
	delete(inCell, victim)
	for _, m := range s.machinesOf(victim) {
		m.stop(victim != "") // the first cell loses power, so that requests to it time out
	}
	entry := s.machinesOf("c")[0]
	s.shutDown(entry)
	s.startAll([]*machine{entry})

	sent := 0
	for ; ; sent++ {
		if _, err := sender.Call(c.within(callTime), "send", []byte(lost.ID())); err != nil {
			if baton.CodeOf(err) != baton.CodeInboxFull || sent != wire.SendsMax {
				t.Errorf("after %d messages to the stopped cell: %v", sent, err)
			}
			break
		}
	}
	newcomer := s.newClient(len(s.clients))
	for range 10 {
		for _, session := range inCell {
			s.bump(session)
			_, err := entry.running().Call(c.within(callTime), session.ID(), "bump", nil)
			rig.Must(t, err)
			_, err = newcomer.c.Resume(c.within(callTime), session.ID(), session.Secret())
			rig.Must(t, err)
		}
		_, err := newcomer.c.Open(c.within(callTime), baton.OpenOptions{})
		rig.Must(t, err)
		_, _, err = entry.running().OpenSession(c.within(callTime), server.SessionOptions{})
		rig.Must(t, err)
		time.Sleep(time.Second)
	}
	_, callErr := lost.Call(c.within(callTime), "bump", nil)
	_, resumeErr := newcomer.c.Resume(c.within(callTime), lost.ID(), lost.Secret())
	_, openErr := newcomer.c.Open(c.within(callTime), baton.OpenOptions{ID: lost.ID()})
	_, nodeErr := entry.running().Call(c.within(callTime), lost.ID(), "bump", nil)
	for _, err := range []error{callErr, resumeErr, openErr, nodeErr} {
		t.Log(err)
		if !baton.CodeOf(err).Retryable() {
			t.Errorf("a request for a session of the stopped cell: %v", err)
		}
	}

	s.startAll(s.machinesOf(victim))
	s.await(patience, "delivery of all messages", func() error {
		v, err := lost.Get(c.within(callTime), "received")
		if err == nil && string(v.Value) != strconv.Itoa(sent) {
			err = fmt.Errorf("%s of %d have arrived", v.Value, sent)
		}
		return err
	})
}

// envCells lists the sizes that TestCellsAtScale measures.
const envCells = "BATON_SIM_CELLS"

// TestCellsAtScale prints the cost of an idle cluster, of a node's restart and of one more cell, as the cells grow in number.
func TestCellsAtScale(t *testing.T) {
	if os.Getenv(envCells) == "" {
		t.Skip("make sim-scale runs it")
	}
	sceneWith(t, 1, lightLAN, nil, func(s *stage) {
		s.shutDown(s.spare())
		s.machines = slices.DeleteFunc(s.machines, func(m *machine) bool { return m.running() == nil })
		s.expectForgotten()
		fmt.Println(
			"| cells | idle node: kB/s within its cell | syncs/s | idle cell: requests/s to other cells | bytes/s | restart of a node: requests between cells | kB | syncs | the last cell's arrival: requests | kB | syncs |",
		)
		var first traffic
		count := 1
		for _, size := range parseSeeds(t, os.Getenv(envCells)) {
			grow := func(to int) {
				for ; count < to; count++ {
					s.startAll(s.planCell(fmt.Sprint("c", count)))
				}
				s.changeCells("balance", s.admin.BalanceCells)
				time.Sleep(5 * time.Second)
			}
			var arrival traffic
			if size > 1 {
				grow(int(size) - 1)
				arrival = s.measure(func() { grow(int(size)) })
			}
			idle := s.measure(func() { time.Sleep(time.Minute) })
			restart := s.measure(func() {
				m := s.machines[len(s.machines)-1]
				s.shutDown(m)
				s.startAll([]*machine{m})
				time.Sleep(5 * time.Second)
			})
			arrival, restart = arrival.beyond(idle), restart.beyond(idle)
			perNode, perCell := idle.seconds*float64(len(s.machines)), idle.seconds*float64(size)
			fmt.Printf("| %d | %.1f | %.2f | %.1f | %.0f | %.0f | %.0f | %.0f | %.0f | %.0f | %.0f |\n", size,
				idle.bytesWithin/perNode/1000, idle.syncs/perNode, idle.requests/perCell, idle.bytesBetween/perCell,
				restart.requests, restart.bytesBetween/1000, restart.syncs, arrival.requests, arrival.bytesBetween/1000, arrival.syncs)
			total := (idle.bytesWithin + idle.bytesBetween) / perNode
			if first.seconds == 0 {
				first = traffic{seconds: 1, bytesWithin: total}
			} else if total > 1.2*first.bytesWithin {
				t.Errorf("an idle node of %d cells sends %.0f bytes a second, and %.0f at first", size, total, first.bytesWithin)
			}
		}
	})
}

// traffic is the work of all nodes during some time. The bytes include no headers of TLS, TCP or UDP.
type traffic struct {
	seconds, bytesWithin, bytesBetween, syncs float64
	requests                                  float64 // between cells: half of the writes
}

// beyond returns t without the work of an idle cluster during the same time.
func (t traffic) beyond(idle traffic) traffic {
	k := t.seconds / idle.seconds
	return traffic{
		t.seconds,
		t.bytesWithin - k*idle.bytesWithin,
		max(t.bytesBetween-k*idle.bytesBetween, 0),
		max(t.syncs-k*idle.syncs, 0),
		max(t.requests-k*idle.requests, 0),
	}
}

// countLogWrites returns the number of synced writes to a node's log, from its metrics.
func countLogWrites(n *server.Node) (count float64) {
	page := httptest.NewRecorder()
	n.HTTPHandler().ServeHTTP(page, httptest.NewRequest(http.MethodGet, "http://localhost/metrics", nil))
	_, value, _ := strings.Cut(page.Body.String(), "\nbaton_log_write_seconds_count ")
	if _, err := fmt.Sscan(value, &count); err != nil {
		panic("the metrics lack the count of log writes: " + err.Error())
	}
	return count
}

// measure returns the traffic during f.
func (s *stage) measure(f func()) (t traffic) {
	syncs := map[*server.Node]float64{}
	for _, m := range s.machines {
		syncs[m.running()] = countLogWrites(m.running())
	}
	began := time.Now()
	s.net.takeSent()
	f()
	t.seconds = time.Since(began).Seconds()
	cellOf := map[string]string{}
	for _, m := range s.machines {
		t.syncs += countLogWrites(m.running()) - syncs[m.running()]
		cellOf[m.ip] = "cell " + m.cell
	}
	for hosts, sent := range s.net.takeSent() {
		switch from, to := cellOf[hosts[0]], cellOf[hosts[1]]; {
		case from == "" || to == "":
		case from == to:
			t.bytesWithin += float64(sent.bytes)
		default:
			t.bytesBetween, t.requests = t.bytesBetween+float64(sent.bytes), t.requests+float64(sent.writes)/2
		}
	}
	return t
}
