package main

import (
	"context"
	"fmt"
	"net"
	"sync"
	"time"
)

// All links pass through the proxies in this process. If the machine does not let this process run, every link stalls, and
// no cluster could keep a deadline. A run therefore measures its own delay, and blames the cluster only if that was short.

const (
	// delayMax is the nodes' lease. A link that stalls for longer costs its node the lease.
	delayMax = 250 * time.Millisecond
	// probeEvery is the pause between two measurements.
	probeEvery = 10 * time.Millisecond
	// A run gives up if the mean delay in a period of starvedPeriod exceeds starvedDelay. Each step of each process then
	// waits about as long, and a request has dozens of steps.
	starvedPeriod = 30 * time.Second
	starvedDelay  = 15 * time.Millisecond
)

// delayMeter measures how long a packet waits in this process. It is safe for concurrent use.
type delayMeter struct {
	mu      sync.Mutex
	longest time.Duration
	// stall is the latest delay above delayMax, and stalledAt its end.
	stall     time.Duration
	stalledAt time.Time
	// sum and probes cover the current period. mean is that of the last one.
	sum, probes, mean time.Duration
}

// start measures until ctx ends. A probe takes the steps of a packet in a proxy: it waits for a timer, is written to a
// socket, and is read by another goroutine. onStarved is called after each probe that finds the machine starved.
func (m *delayMeter) start(ctx context.Context, onStarved func()) error {
	conn, err := net.ListenPacket("udp4", "127.0.0.1:0")
	if err != nil {
		return err
	}
	context.AfterFunc(ctx, func() { _ = conn.Close() })
	go func() {
		for {
			due := time.Now().Add(probeEvery)
			time.AfterFunc(probeEvery, func() { _, _ = conn.WriteTo([]byte{0}, conn.LocalAddr()) })
			if _, _, err := conn.ReadFrom(make([]byte, 1)); err != nil {
				return
			}
			m.record(time.Since(due))
			if m.isStarved() {
				onStarved()
			}
		}
	}()
	return nil
}

func (m *delayMeter) record(delay time.Duration) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.longest = max(m.longest, delay)
	if delay > delayMax {
		m.stall, m.stalledAt = delay, time.Now()
	}
	m.sum += delay
	m.probes++
	if m.sum+m.probes*probeEvery >= starvedPeriod {
		m.mean = m.sum / m.probes
		m.sum, m.probes = 0, 0
	}
}

func (m *delayMeter) longestDelay() time.Duration {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.longest
}

func (m *delayMeter) isStarved() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.mean > starvedDelay
}

// excuse returns why the machine may be to blame for a deadline that has just been missed, or "" if it is not.
func (m *delayMeter) excuse() string {
	m.mu.Lock()
	defer m.mu.Unlock()
	const busy = "the machine was too busy: the tester itself held "
	switch {
	case m.mean > starvedDelay:
		return fmt.Sprintf(busy+"packets for %d ms on average, and up to %d ms", m.mean.Milliseconds(), m.longest.Milliseconds())
	case time.Since(m.stalledAt) <= serviceLimit:
		return fmt.Sprintf(busy+"a packet for %d ms, and a lease lasts %d ms", m.stall.Milliseconds(), delayMax.Milliseconds())
	}
	return ""
}
