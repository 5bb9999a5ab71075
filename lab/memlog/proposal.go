package memlog

import (
	"context"
	"slices"

	"github.com/baton-cluster/baton/internal/wire"
)

// Route takes commands to the leader, commits them with [Log.Commit], and returns the results. It may
// block.
type Route func(cmds []*wire.Command) ([]*wire.Result, error)

// Proposal is one call of Propose. One goroutine at a time may use it.
type Proposal struct {
	Commands []*wire.Command
	// Results are those of the last Apply.
	Results []*wire.Result

	log   *Log
	route Route // nil: the leader is at hand
	done  func([]*wire.Result, error)
}

// Propose commits commands as one entry, and calls done once, on another goroutine. It never blocks.
// Unless a gate or a fault matches, the entry is committed when Propose returns.
func (l *Log) Propose(cmds []*wire.Command, done func([]*wire.Result, error)) {
	l.ProposeVia(nil, cmds, done)
}

// ProposeWait is like Propose, but waits for the results, or until ctx ends.
func (l *Log) ProposeWait(ctx context.Context, cmds ...*wire.Command) ([]*wire.Result, error) {
	var (
		results []*wire.Result
		err     error
		done    = make(chan struct{})
	)
	l.Propose(cmds, func(r []*wire.Result, e error) {
		results, err = r, e
		close(done)
	})
	select {
	case <-done:
		return results, err
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// ProposeVia is Propose for a proposer that reaches the leader by route. Gates and faults come first.
func (l *Log) ProposeVia(route Route, cmds []*wire.Command, done func([]*wire.Result, error)) {
	p := &Proposal{Commands: cmds, log: l, route: route, done: done}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.pending[p] = true
	if l.closed {
		p.finishLocked(nil, errClosed)
		return
	}
	for _, g := range l.gates {
		if slices.ContainsFunc(cmds, g.match) {
			g.held <- p
			return
		}
	}
	var faults []Fault
	for _, in := range l.faults {
		if slices.ContainsFunc(cmds, in.match) {
			faults = append(faults, in.fault)
		}
	}
	if route == nil && len(faults) == 0 {
		p.finishLocked(l.commitLocked(cmds), nil)
		return
	}
	l.routing.Go(func() { p.run(faults) })
}

func (p *Proposal) run(faults []Fault) {
	for _, fault := range faults {
		fault(p)
		if !p.isPending() {
			return
		}
	}
	p.Apply().Answer()
}

func (p *Proposal) isPending() bool {
	p.log.mu.RLock()
	defer p.log.mu.RUnlock()
	return p.log.pending[p]
}

// Apply commits a copy of the proposal, and returns p. The proposer does not learn of it. Apply also works
// after Answer or Fail, as a copy that was delayed. If the route fails, the proposal fails.
func (p *Proposal) Apply() *Proposal {
	if p.route == nil {
		p.Results = p.log.Commit(p.Commands...)
		return p
	}
	var err error
	if p.Results, err = p.route(p.Commands); err != nil {
		p.finish(nil, err)
	}
	return p
}

// Answer gives the proposer the results of the last Apply. Only the first Answer or Fail has an effect.
func (p *Proposal) Answer() { p.finish(p.Results, nil) }

// Fail gives the proposer an error with the given code.
func (p *Proposal) Fail(code wire.Code) { p.finish(nil, wire.Errorf(code, "an injected fault")) }

func (p *Proposal) finish(results []*wire.Result, err error) {
	p.log.mu.Lock()
	defer p.log.mu.Unlock()
	p.finishLocked(results, err)
}

func (p *Proposal) finishLocked(results []*wire.Result, err error) {
	if p.log.pending[p] {
		delete(p.log.pending, p)
		p.log.callbacks.add(func() { p.done(results, err) })
	}
}
