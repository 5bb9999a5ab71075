// Package gopool keeps goroutines for reuse. A new goroutine starts with a
// small stack and copies it as it grows, which cost a twentieth of a node's
// processor time for a write. A reused goroutine already has a large enough
// stack.
package gopool

import "sync"

// idleMax is how many idle goroutines a Pool keeps: about as many as are busy
// at one time. Each has a stack of a few kilobytes.
const idleMax = 8

// Pool runs functions, each on its own goroutine, without a limit. Unlike a
// sync.WaitGroup it accepts functions while Wait blocks, and drops them
// afterwards: the connections of a closing node may still deliver requests. The
// zero value is ready to use.
type Pool struct {
	mu      sync.Mutex
	running int
	closed  bool
	idle    []chan func() // a stack: the most recently used goroutine is last
	drained sync.Cond     // signalled when running reaches 0
}

// Go runs f and reports true, or reports false if Wait has returned.
func (p *Pool) Go(f func()) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.closed {
		return false
	}
	p.running++
	if n := len(p.idle); n > 0 {
		p.idle[n-1] <- f // never blocks: the channel has capacity 1
		p.idle = p.idle[:n-1]
		return true
	}
	go p.work(f)
	return true
}

// work runs f, and then the functions that Go passes to this goroutine.
func (p *Pool) work(f func()) {
	next := make(chan func(), 1)
	returned := true
	defer func() {
		if !returned { // f panicked or called runtime.Goexit
			p.finishTask(nil)
		}
	}()
	for f != nil {
		returned = false
		f()
		returned = true
		if !p.finishTask(next) {
			return
		}
		f = <-next
	}
}

// finishTask records that a function has returned. It reports whether the
// goroutine should wait on next for another function.
func (p *Pool) finishTask(next chan func()) (wait bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.running--; p.running == 0 && p.drained.L != nil {
		p.drained.Broadcast()
	}
	if next == nil || p.closed || len(p.idle) == idleMax {
		return false
	}
	p.idle = append(p.idle, next)
	return true
}

// Wait blocks until no function runs. From then on Go refuses all functions.
func (p *Pool) Wait() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.drained.L == nil {
		p.drained.L = &p.mu
	}
	for p.running > 0 {
		p.drained.Wait()
	}
	p.closed = true
	for _, next := range p.idle {
		close(next)
	}
	p.idle = nil
}
