package access

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/baton-cluster/baton/cluster/roster"
	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/rpcnet/peer"
	"github.com/baton-cluster/baton/worker/admission"
)

// A caller's rate is kept by the node that the caller is connected to, but only the session's owner knows what a handler
// writes. So owners report those bytes. Most calls write little more than their payload, and need no report.

// callCharge adds work to the rates of a node's callers.
var callCharge = peer.Method[[]charge, struct{}]{Name: "node.charge", ServedBy: peer.AnyNode, Lane: peer.SessionLane}

// allNodes stands for the name of each node of all cells. Only time in apps and alarms are charged there.
const allNodes = ""

// reportPause is the least time between two reports to a node.
const reportPause = 10 * time.Millisecond

// alarmReportPause is reportPause for alarms. It is longer, because ordinary alarms are reported too.
const alarmReportPause = 250 * time.Millisecond

// charge is work of the caller with a wire.CallerKey.
type charge struct {
	Kind     wire.CallerKind
	Name     []byte // an address is not UTF-8
	Work     int
	IsCapped bool // see admission.CallerGate.ChargeCapped
}

// chargeReporter sums up charges, and sends them to the callers' nodes. A report that fails is dropped.
type chargeReporter struct {
	roster *roster.Roster
	clock  env.Clock
	added  chan struct{} // has capacity 1

	mu      sync.Mutex
	pending map[string]map[wire.CallerKey]int // by the id or name of a node, or allNodes
}

// add does not block.
func (r *chargeReporter) add(node string, key wire.CallerKey, work int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.pending == nil {
		r.pending = map[string]map[wire.CallerKey]int{}
	}
	if r.pending[node] == nil {
		r.pending[node] = map[wire.CallerKey]int{}
	}
	r.pending[node][key] += work
	select {
	case r.added <- struct{}{}:
	default:
	}
}

// run sends reports until ctx ends.
func (r *chargeReporter) run(ctx context.Context, pause time.Duration) {
	var reports sync.WaitGroup
	defer reports.Wait()
	for {
		select {
		case <-r.added:
		case <-ctx.Done():
			return
		}
		for node, work := range r.takePending() {
			reports.Go(func() { r.report(ctx, node, work) })
		}
		_ = env.Sleep(ctx, r.clock, pause)
	}
}

func (r *chargeReporter) takePending() map[string]map[wire.CallerKey]int {
	r.mu.Lock()
	defer r.mu.Unlock()
	pending := r.pending
	r.pending = nil
	return pending
}

func (r *chargeReporter) report(ctx context.Context, node string, work map[wire.CallerKey]int) {
	var charges []charge
	for key, sum := range work {
		charges = append(charges, charge{key.Kind, []byte(key.Name), sum, node == allNodes})
	}
	workers := r.roster.UnfencedWorkersOf(func(uint32) bool { return true })
	workers = slices.DeleteFunc(
		workers,
		func(w *wire.WorkerRow) bool { return node != allNodes && w.GetId() != node && w.GetName() != node },
	)
	roster.CallWorkers(ctx, r.roster, workers, callCharge, charges)
}

func (c *Callers) serveCharge(_ context.Context, charges []charge) (struct{}, error) {
	for _, charge := range charges {
		key := wire.CallerKey{Kind: charge.Kind, Name: string(charge.Name)}
		if charge.IsCapped {
			c.cfg.Gate.ChargeCapped(key, charge.Work)
		} else {
			c.cfg.Gate.Charge(key, charge.Work)
		}
	}
	return struct{}{}, nil
}

// ChargeWrites charges what a handler has written to a caller of the HTTP API, whose request came through the node with
// the given id. It does not block.
func (c *Callers) ChargeWrites(node string, caller *wire.ExternalCaller, bytes int) {
	if work := admission.WorkOfWriting(bytes); work > 0 && !admission.IsExempt(caller.GetGrant()) {
		c.charges.add(node, caller.Key(), work)
	}
}

// ChargeAppTime charges a user for time of an app's thread, at all nodes. So a user gains nothing by connecting to several.
// It does not block.
func (c *Callers) ChargeAppTime(user wire.CallerKey, spent time.Duration) {
	c.charges.add(allNodes, user, admission.WorkOfAppTime(spent))
}

// ChargeAlarm charges a user for a run of an alarm as for a call, at all nodes. It returns how far her alarms on this node
// are ahead of her rate. It does not block.
func (c *Callers) ChargeAlarm(user wire.CallerKey, written int) time.Duration {
	work := admission.WorkCall + admission.WorkOfWriting(written)
	c.alarms.add(allNodes, user, work)
	return c.cfg.Gate.PaceAlarm(user, work)
}

// relayedMeter is the meter of a stream that another node relays. That node charges the frames.
type relayedMeter struct {
	charges *chargeReporter
	node    string // its name
	gate    *admission.CallerGate
	grant   *wire.Grant
}

func (relayedMeter) AwaitFrame(context.Context, *wire.ClientFrame) error { return nil }
func (relayedMeter) ChargeResponse(int)                                  {}

func (m relayedMeter) ChargeWrites(bytes int) {
	if work := admission.WorkOfWriting(bytes); work > 0 {
		m.charges.add(m.node, m.grant.Key(), work)
	}
}

// AwaitRun uses the caller's rate at this node. A run that changes no reply sends no frame, so the relay cannot delay it.
func (m relayedMeter) AwaitRun(ctx context.Context) error {
	caller := m.gate.Admit(admission.Credentials{Port: admission.WebSocket, Grant: m.grant})
	defer caller.Leave()
	return caller.Await(ctx, admission.WorkQuery)
}

func (m relayedMeter) ChargeRun(bytes int) {
	m.gate.Charge(m.grant.Key(), admission.WorkOfReading(bytes))
}
