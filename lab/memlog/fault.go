package memlog

import (
	"testing"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
)

// Match selects the proposals that contain a command for which it returns true. It runs while the log is
// locked.
type Match func(*wire.Command) bool

// Any matches every proposal.
func Any(*wire.Command) bool { return true }

// Fault disturbs a proposal before its commit. It runs on the proposal's own goroutine and may block, so
// later proposals may overtake this one. Unless it answers or fails the proposal, the next fault runs, and
// after the last one the proposal is applied and answered.
type Fault func(*Proposal)

// Delay delays the commit.
func Delay(d time.Duration) Fault { return func(*Proposal) { time.Sleep(d) } }

// Refuse fails the proposal with the given code, and commits nothing.
func Refuse(code wire.Code) Fault { return func(p *Proposal) { p.Fail(code) } }

// LoseResults commits the proposal and loses its results, as a change of leader does. The proposal is then
// committed again, and the proposer gets the results of that copy.
func LoseResults(p *Proposal) { p.Apply() }

type injection struct {
	match Match
	fault Fault
}

// Inject applies a fault to all later proposals that match, until remove is called. Faults run in the
// order of their injection.
func (l *Log) Inject(match Match, fault Fault) (remove func()) {
	in := &injection{match, fault}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.faults = append(l.faults, in)
	return func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.faults = without(l.faults, in)
	}
}

const (
	// heldMax bounds the proposals that wait at a gate.
	heldMax = 4096
	// nextTimeout is how long Next waits before it fails the test.
	nextTimeout = 20 * time.Second
)

// ProposalGate holds proposals, so that the test can apply, answer or fail each of them.
type ProposalGate struct {
	log   *Log
	match Match
	held  chan *Proposal
}

// Hold returns a gate for all later proposals that match. No fault applies to them.
func (l *Log) Hold(match Match) *ProposalGate {
	l.mu.Lock()
	defer l.mu.Unlock()
	g := &ProposalGate{log: l, match: match, held: make(chan *Proposal, heldMax)}
	l.gates = append(l.gates, g)
	return g
}

// Held yields the held proposals in the order of their arrival.
func (g *ProposalGate) Held() <-chan *Proposal { return g.held }

// Next waits for a held proposal, and fails the test if none comes.
func (g *ProposalGate) Next(t testing.TB) *Proposal {
	t.Helper()
	select {
	case p := <-g.held:
		return p
	case <-time.After(nextTimeout):
		t.Fatal("nothing was proposed")
		return nil
	}
}

// None fails the test if a proposal is held.
func (g *ProposalGate) None(t testing.TB) {
	t.Helper()
	select {
	case p := <-g.held:
		t.Fatalf("proposed: %v", p.Commands)
	default:
	}
}

// Lift lets later proposals pass. Those that are held stay so.
func (g *ProposalGate) Lift() {
	g.log.mu.Lock()
	defer g.log.mu.Unlock()
	g.log.gates = without(g.log.gates, g)
}
