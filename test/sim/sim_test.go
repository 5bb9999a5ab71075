package sim

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/server"
	"github.com/baton-cluster/baton/store/state"
	"github.com/baton-cluster/baton/test/bank"
	"github.com/baton-cluster/baton/test/rig"
)

const (
	clientsCount  = 3
	sessionsCount = 6
	// accountsCount sessions of package bank each do some work once in accountPeriod.
	accountsCount, accountPeriod = 3, 10 * time.Second
	// talksCount sessions of package talk have the streams.
	talksCount = 2
	// workflowsCount sessions each run one random workflow after the other.
	workflowsCount = 2
	// forming is time enough for the first nodes to form a cluster.
	forming = 10 * time.Second
)

// simulate forms a cluster, loads it, injects faults, heals it, and compares
// its state with what clients have received.
func simulate(t *testing.T, w *world, d time.Duration) result {
	book := newLogBook(w)
	for i, m := range w.machines {
		m.disk.shortLogs = true
		m.disk.check = func(log raft.LogStore, entries []*raft.Log) {
			book.checkAppend(m.name, log, entries)
			if err := m.disk.checkSpace(entries); err != nil && m.disk.well() {
				w.violation("%s %v", m.name, err)
			}
		}
		if i == votersCount {
			time.Sleep(forming) // a cluster is formed by as many as are expected
		}
		m.boot()
	}
	a := w.admin()
	defer func() { _ = a.Close() }()
	if err := w.awaitHealthy(a); err != nil {
		t.Fatal(err)
	}
	ledgers, secrets := w.load()
	w.openBallast(w.clients[0])
	ids := slices.Sorted(maps.Keys(ledgers))
	var loads []workload
	for _, start := range drawHalf(rand.New(rand.NewPCG(w.seed, 12)), w.listWorkloads(a)) {
		l := start()
		loads = append(loads, l)
		ids = append(ids, l.sessions...)
	}

	ctx, stop := context.WithCancel(context.Background())
	var movers sync.WaitGroup
	w.move(ctx, ids, rand.New(rand.NewPCG(w.seed, 4)), &movers)
	n := newNemesis(w, rand.New(rand.NewPCG(w.seed, 5)))
	n.faults = drawHalf(n.rng, n.faults)
	if isSearch() && d < time.Hour {
		w.grade.calm = min(w.grade.calm, searchCalm)
	}
	n.serviceProbe = w.newServiceProbe(w.newClient(len(w.clients)))
	for _, m := range w.machines {
		m.disk.setLucky(false)
	}
	n.run(d)
	stop()
	movers.Wait()
	w.settle(n, a, ledgers, secrets)
	var counts result
	for _, l := range loads {
		if l.settle != nil && !w.violated() {
			l.settle(&counts)
		}
	}

	for _, v := range w.violate {
		t.Error(v)
	}
	if t.Failed() {
		t.Log("what happened:\n" + w.story())
	}
	r := w.result(ledgers)
	r.add(counts)
	return r
}

// workload is load that runs beside the counters of world.load.
type workload struct {
	sessions []string      // which are moved about
	settle   func(*result) // if set, checks the healed cluster, and sets the workload's counts
}

// listWorkloads returns a function for each workload, which starts it.
func (w *world) listWorkloads(a *admin.Client) []func() workload {
	return []func() workload{
		func() workload {
			keys := w.loadKeys()
			return workload{settle: func(r *result) {
				keys.settle()
				r.KeyOps = keys.ops
			}}
		},
		func() workload {
			accounts, ids := w.openBank(w.clients[0], accountsCount, accountPeriod)
			return workload{ids, func(*result) { w.settleBank(accounts) }}
		},
		func() workload {
			l := w.loadSleepers(a, w.machines, 2)
			return workload{settle: func(*result) { w.t.Log(l) }}
		},
		func() workload { return workload{sessions: w.loadTallies(a)} },
		func() workload { return workload{sessions: w.loadListings()} },
		func() workload { return workload{sessions: []string{w.loadBans()}} },
		func() workload { return workload{sessions: []string{w.loadCreations()}} },
		func() workload { return workload{sessions: []string{w.loadPrivatePushes()}} },
		func() workload { return workload{sessions: []string{w.loadRestores(a)}} },
		func() workload {
			talks := w.loadTalks(talksCount)
			return workload{talks.Sessions, func(r *result) {
				streams := w.settleTalks(talks, a)
				r.Messages, r.Closed = streams.Taken+streams.Received, streams.Closed
			}}
		},
		func() workload {
			workflows := w.loadWorkflows(workflowsCount)
			return workload{workflows.ids, func(*result) { workflows.settle(a) }}
		},
	}
}

// load opens the sessions and sets their clients going: of each session one
// writes and all read. Every other session is large. Each client also visits a session that sleeps.
func (w *world) load() (ledgers map[string]*ledger, secrets map[string][]byte) {
	ledgers, secrets = map[string]*ledger{}, map[string][]byte{}
	for i := range clientsCount {
		w.newClient(i).sleep(fmt.Sprint("sleeper", i))
	}
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	for i := range sessionsCount {
		id := fmt.Sprint("s", i)
		l := &ledger{w: w, id: id, errs: map[string]int{}}
		writer := w.clients[i%len(w.clients)]
		s, err := writer.c.Open(ctx, baton.OpenOptions{ID: id, Shared: true, TTL: time.Hour})
		rig.Must(w.t, err)
		if i%2 == 1 { // its owners read its keys from their replicas
			_, err = s.Put(ctx, "large", make([]byte, state.SmallBytesMax))
			rig.Must(w.t, err)
		}
		ledgers[id], secrets[id] = l, s.Secret()
		writer.write(s, l)
		for _, c := range w.clients {
			r, err := c.c.Resume(ctx, id, s.Secret())
			rig.Must(w.t, err)
			c.read(r, l)
		}
	}
	for i, c := range w.clients {
		id := fmt.Sprint("visited", i)
		_, secret, err := w.machines[0].running().OpenSession(ctx, server.SessionOptions{ID: id, TTL: baton.TTLNever})
		rig.Must(w.t, err)
		ledgers[id], secrets[id] = &ledger{w: w, id: id, errs: map[string]int{}}, secret
		c.visit(secret, ledgers[id])
	}
	return ledgers, secrets
}

// settle heals everything and looks at what is left.
func (w *world) settle(n *nemesis, a *admin.Client, ledgers map[string]*ledger, secrets map[string][]byte) {
	w.net.heal()
	for _, m := range w.machines {
		m.disk.heal()
	}
	for _, m := range w.machines {
		m.boot()
	}
	if err := w.awaitHealthy(a); err != nil {
		w.violation("%v", err)
		return
	}
	w.restoreBudget()            // a node that was cut off may have proposed a lower one since
	time.Sleep(30 * time.Second) // clients go on in the healed cluster
	for _, c := range w.clients {
		c.close()
	}
	retries, stop := context.WithTimeout(context.Background(), time.Minute)
	defer stop()
	bank.RetryHeldWork(retries, a)
	time.Sleep(30 * time.Second) // the last alarms run without a client
	last := w.newClient(len(w.clients))
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
	defer cancel()
	for id, l := range ledgers {
		s, err := last.c.Resume(ctx, id, secrets[id])
		if err != nil {
			w.violation("%s: the final reader cannot attach: %v", id, err)
			continue
		}
		v, err := s.Get(ctx, counterKey)
		if err != nil {
			w.violation("%s: the final read failed: %v", id, err)
			continue
		}
		got, _ := strconv.ParseInt(string(v.Value), 10, 64)
		if got < max(l.acked, l.seen) || got > l.acked+l.unknown {
			w.violation("%s: %d in the end; %d were acknowledged and %d unknown after", id, got, l.acked, l.unknown)
		}
		if left, err := s.Query(ctx, "alarms", nil); err != nil || len(left.Payload) > 0 {
			w.violation("%s: alarms that never ran: %q, %v", id, left.Payload, err)
		}
		w.checkHistory(ctx, a, id)
	}
	v, err := a.Verify(ctx)
	if err != nil || !v.OK || len(v.Unreachable) > 0 {
		w.violation("verify: %+v, %v", v, err)
		return
	}
	w.compareLogs(v.Index)
	w.checkErasure(a)
}

func (w *world) checkHistory(ctx context.Context, a *admin.Client, id string) {
	e, err := a.Explain(ctx, id)
	if err != nil {
		w.violation("%s: explain: %v", id, err)
		return
	}
	for i := 1; i < len(e.Changes); i++ {
		if e.Changes[i].Reason == state.ReasonWoken {
			w.count("woken")
		}
		if e.Changes[i].Epoch <= e.Changes[i-1].Epoch {
			w.violation("%s: epochs do not rise: %+v", id, e.Changes)
		}
	}
}
