package sim

import (
	"context"
	"log/slog"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/baton-cluster/baton/cells"
)

// commitWatcher is a log handler that reports each command that package cells commits at a machine, before
// the command's proposer learns of it.
type commitWatcher struct {
	slog.Handler
	m *machine
}

func (h commitWatcher) Enabled(context.Context, slog.Level) bool { return true }

func (h commitWatcher) WithAttrs(attrs []slog.Attr) slog.Handler {
	return commitWatcher{h.Handler.WithAttrs(attrs), h.m}
}

func (h commitWatcher) Handle(ctx context.Context, r slog.Record) error {
	if notify := h.m.w.committed.Load(); notify != nil && r.Message == cells.CommittedMessage {
		attrs := map[string]string{}
		r.Attrs(func(a slog.Attr) bool { attrs[a.Key] = a.Value.String(); return true })
		began := time.Now()
		(*notify)(h.m, attrs["command"], attrs["session"])
		if time.Since(began) > 0 {
			h.m.w.violation("the function of onCommit has let virtual time pass after %s", attrs["command"])
		}
	}
	if !h.Handler.Enabled(ctx, r.Level) {
		return nil
	}
	return h.Handler.Handle(ctx, r)
}

// onCommit makes each commitWatcher call notify, before the response to the commit is sent. notify must not sleep or call a
// node, because the node's other log calls wait for it. If one of them holds a contended mutex, virtual time cannot advance.
func (w *world) onCommit(notify func(m *machine, command, session string)) {
	w.committed.Store(&notify)
}

// aimedCommands are the seven commands of a handoff, and the three that carry messages.
var aimedCommands = []string{
	"expect_slots", "offer_slots", "pivot", "import_sessions", "cede_slots", "own_slots", "forget_slots",
	"dispatch_messages", "deliver_messages", "settle_messages",
}

// aimedFaults follow a commit at a cell's leader m. Each returns the machines to crash, or partitions cells.
var aimedFaults = []struct {
	name  string
	start func(n *handoffNemesis, m *machine) []*machine
}{
	{"crash-leader", func(_ *handoffNemesis, m *machine) []*machine { return []*machine{m} }},
	{"cut-cell", func(n *handoffNemesis, m *machine) []*machine { n.cutCell(m.cell, true); return nil }},
	{"crash-others", func(n *handoffNemesis, m *machine) (victims []*machine) { // a source or target, or their leaders
		for _, cell := range []string{"", "b", "c"} {
			list := n.w.machinesOf(cell)
			if cell != m.cell {
				victims = append(victims, list[n.rng.IntN(len(list))])
			}
		}
		return victims
	}},
	{"lose-responses", func(n *handoffNemesis, m *machine) []*machine { n.cutCell(m.cell, false); return nil }},
}

// handoffNemesis lets each fault follow each command, in an order that the seed draws.
type handoffNemesis struct {
	w    *world
	jobs sync.WaitGroup

	mu       sync.Mutex
	rng      *rand.Rand
	fired    map[string]int // by command
	troubled map[*machine]bool
	last     map[string]time.Time // by command; faults after messages are spread over the run
	ended    bool
}

func (n *handoffNemesis) afterCommit(m *machine, command string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	kind := slices.Index(aimedCommands, command)
	frequent := kind >= slices.Index(aimedCommands, "dispatch_messages")
	limit := len(aimedFaults)
	if command == "import_sessions" {
		limit *= 3 // only some imports carry sessions
	}
	if n.ended || kind < 0 || n.fired[command] == limit || n.rng.IntN(2) == 0 || frequent && time.Since(n.last[command]) < 10*time.Second {
		return
	}
	f := aimedFaults[(n.fired[command]+kind+int(n.w.seed))%len(aimedFaults)]
	n.fired[command]++
	n.last[command] = time.Now()
	n.w.countFault(f.name)
	n.w.note("%s after %s at %s", f.name, command, m.name)
	for _, victim := range f.start(n, m) {
		n.crash(victim)
	}
}

// later runs heal after up to four seconds. n.mu is held.
func (n *handoffNemesis) later(heal func()) {
	wait := 200*time.Millisecond + time.Duration(n.rng.Int64N(int64(4*time.Second)))
	n.jobs.Go(func() {
		time.Sleep(wait)
		heal()
	})
}

// crash kills a machine's node, and starts it again later. n.mu is held.
func (n *handoffNemesis) crash(m *machine) {
	if n.troubled[m] || m.running() == nil {
		return
	}
	n.troubled[m] = true
	n.w.note("crash %s", m.name)
	m.die()
	n.later(func() {
		m.end()
		m.boot()
		n.mu.Lock()
		defer n.mu.Unlock()
		delete(n.troubled, m)
	})
}

// cutCell cuts the links from a cell to the other cells for a while, and if inbound is set, the links to it too.
func (n *handoffNemesis) cutCell(cell string, inbound bool) {
	set := func(cut bool) {
		n.betweenCells(func(from, to *machine, l *link) {
			if from.cell == cell || inbound && to.cell == cell {
				l.cut = cut
			}
		})
	}
	set(true)
	n.later(func() { set(false) })
}

func (n *handoffNemesis) betweenCells(change func(from, to *machine, l *link)) {
	for _, from := range n.w.machines {
		for _, to := range n.w.machines {
			if from.cell != to.cell {
				n.w.net.shape(from.ip, to.ip, func(l *link) { change(from, to, l) })
			}
		}
	}
}

// delayBetweenCells stretches the steps of a handoff, so that more requests fall between them.
func (n *handoffNemesis) delayBetweenCells(d time.Duration) {
	n.betweenCells(func(_, _ *machine, l *link) { l.delay = d })
}

// end waits until all faults are over.
func (n *handoffNemesis) end() {
	n.mu.Lock()
	n.ended = true
	n.mu.Unlock()
	n.jobs.Wait()
}

func (n *handoffNemesis) checkCoverage() {
	for _, command := range aimedCommands {
		if n.fired[command] < len(aimedFaults)-1 {
			n.w.t.Errorf("only %d faults have followed %s", n.fired[command], command)
		}
	}
}
