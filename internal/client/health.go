package client

import (
	"maps"
	"slices"
	"sync"
	"time"
)

// helloRetryMin and helloRetryMax bound the wait between two Hellos to an
// unresponsive address.
const (
	helloRetryMin = 2 * time.Second
	helloRetryMax = 30 * time.Second
)

// recheckPause is the least time between two Hellos to an address that are sent because another node has refused.
const recheckPause = 250 * time.Millisecond

// health is a client's knowledge of one address. A lower value is a better
// choice for an attempt to attach.
//
//	from         on                     next
//	any          suspect(until)         suspected
//	suspected    the time until passes  unconfirmed
//	any          trust                  healthy
//
// The client sends background Hellos to an address that is not healthy, so that
// no session has to wait for a dead node to learn whether it is back.
type health uint8

const (
	healthy     health = iota // the node responded last time, or was never tried
	unconfirmed               // its suspicion has expired, but it has not responded since
	suspected                 // it failed to respond recently, or is shutting down
)

// healthTable records the health of node addresses. All sessions of a client
// share it. It does no IO and reads no clock. The zero value is an empty table,
// and is safe for concurrent use.
type healthTable struct {
	mu     sync.Mutex
	failed map[string]*failedNode // by address; healthy addresses have no entry
}

// failedNode is the entry of an address that is not healthy.
type failedNode struct {
	until     time.Duration // the end of the suspicion
	helloAt   time.Duration // when to send the next Hello
	hellos    int           // Hellos so far
	recheckAt time.Duration // the earliest time of the next Hello from takeRechecks
}

// get returns the health of addr.
func (t *healthTable) get(addr string, now time.Duration) health {
	t.mu.Lock()
	defer t.mu.Unlock()
	switch n := t.failed[addr]; {
	case n == nil:
		return healthy
	case n.until <= now:
		return unconfirmed
	}
	return suspected
}

// suspect records that addr did not respond, and makes it suspected before the
// time until. It never shortens a suspicion.
func (t *healthTable) suspect(addr string, until time.Duration) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.failed == nil {
		t.failed = map[string]*failedNode{}
	}
	if t.failed[addr] == nil {
		t.failed[addr] = &failedNode{helloAt: until + helloRetryMin}
	}
	n := t.failed[addr]
	n.until = max(n.until, until)
}

// trust records that addr has responded.
func (t *healthTable) trust(addr string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.failed, addr)
}

// retain forgets all addresses that are not in known.
func (t *healthTable) retain(known []string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	maps.DeleteFunc(t.failed, func(addr string, _ *failedNode) bool { return !slices.Contains(known, addr) })
}

// nextHello returns an address whose Hello is due, or "", and schedules that
// address's next Hello.
func (t *healthTable) nextHello(now time.Duration) string {
	t.mu.Lock()
	defer t.mu.Unlock()
	due := ""
	for addr, n := range t.failed {
		if n.helloAt <= now && (due == "" || addr < due) {
			due = addr
		}
	}
	if n := t.failed[due]; n != nil {
		n.helloAt = now + min(helloRetryMax, helloRetryMin<<min(n.hellos, 8))
		n.hellos++
	}
	return due
}

// takeRechecks returns those of addrs that are not healthy, for a Hello ahead of their schedule. It returns each address
// at most once within pause.
func (t *healthTable) takeRechecks(addrs []string, now, pause time.Duration) (due []string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, addr := range addrs {
		if n := t.failed[addr]; n != nil && n.recheckAt <= now {
			n.recheckAt = now + pause
			due = append(due, addr)
		}
	}
	return due
}
