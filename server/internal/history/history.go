// Package history keeps a node's recent history in its data directory: the figures of package meter
// for each interval, restarts, lost nodes and times without a leader. [Reader] merges the histories of all nodes for the admin
// methods Top and Report. A history is not replicated, and a node that cannot write it keeps serving.
package history

import (
	"context"
	"log/slog"
	"math"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/cluster"
	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/measure/histogram"
	"github.com/baton-cluster/baton/internal/measure/meter"
)

const (
	// intervalLength is how often the meter's figures are written. A crash loses the current interval.
	intervalLength = 10 * time.Second
	// failoverPoll is how often failovers, losses and vacancies are checked.
	failoverPoll = time.Second
	// intervalSessions is how many sessions of an interval are kept for each measure.
	intervalSessions = 20
	// The sizes at which the two files are rotated. Each takes up to twice as much space.
	loadBytesMax  = 4 << 20
	eventBytesMax = 2 << 20
)

// Config holds the dependencies of a History. All fields are required.
type Config struct {
	Dir           string // the node's data directory
	Name, Version string // of this node
	Meter         *meter.Meter
	// Failovers returns the latest failovers that this node has handled as the leader.
	Failovers func() []admin.Failover
	// Vacancies and TakeLastRenewal are the methods of cluster.Cluster.
	Vacancies       func() []cluster.Vacancy
	TakeLastRenewal func(incarnation uint64) time.Time
	Clock           env.Clock
	Log             *slog.Logger
}

// interval is a record of the load file. Its time is the interval's end. An idle node writes
// intervals too, so that the last record dates a crash.
type interval struct {
	Began   time.Time  `json:"began"`
	Version string     `json:"version"`
	Load    meter.Load `json:"load"`
	Stop    *Stop      `json:"stop,omitempty"` // only in the last interval before a stop
	// LeaderlessSince is set if the node knew no leader at the interval's end.
	LeaderlessSince time.Time `json:"leaderless_since,omitzero"`
}

// Stop describes how a node stopped.
type Stop struct {
	SessionsLeft int    `json:"sessions_left"`
	CutOff       int    `json:"cut_off"` // History.Close sets it
	Reason       string `json:"reason"`  // empty if the node stopped as planned
}

// event is a record of the event file. One field is set. Events have their own file because they
// are rare, and can so be kept much longer than the load.
type event struct {
	Restart     *admin.Restart     `json:"restart,omitempty"`
	Failover    *failover          `json:"failover,omitempty"`
	Loss        *loss              `json:"loss,omitempty"`
	Gap         *period            `json:"gap,omitempty"`
	Disruptions *meter.Disruptions `json:"disruptions,omitempty"`
}

// History is one node's record of its load, restarts and failovers. It is safe for concurrent use.
type History struct {
	cfg       Config
	failures  atomic.Uint64
	failovers failoverTracker
	losses    lossWatch
	callRate  atomic.Uint64 // the bits of CallsPerSecond

	mu      sync.Mutex // guards the files and the fields below
	load    file[interval]
	events  file[event]
	began   time.Time // of the current interval; zero before Start and after Close
	failing bool      // the latest write failed
	// vacanciesUntil is the end of the last vacancy that was written.
	vacanciesUntil time.Time
}

// New returns a History, which writes nothing before Start.
func New(cfg Config) *History {
	return &History{
		cfg:    cfg,
		load:   file[interval]{filepath.Join(cfg.Dir, "load.history"), loadBytesMax},
		events: file[event]{filepath.Join(cfg.Dir, "events.history"), eventBytesMax},
	}
}

func (h *History) now() time.Time { return h.cfg.Clock.Wall().UTC() }

// Start records that the node has begun to serve, and how its former process ended.
func (h *History) Start() {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.began = h.now()
	at, last, err := h.load.last()
	h.checkError(err)
	r := admin.Restart{Node: h.cfg.Name, StoppedAt: at, StartedAt: h.began, FromVersion: last.Version, Version: h.cfg.Version}
	switch stop := last.Stop; {
	case at.IsZero():
		r.Stop = admin.StopNone
	case stop == nil:
		r.Stop = admin.StopCrash
	case *stop == Stop{}:
		r.Stop = admin.StopClean
	default:
		r.Stop, r.SessionsLeft, r.CutOff, r.Reason = admin.StopForced, stop.SessionsLeft, stop.CutOff, stop.Reason
	}
	h.checkError(h.events.append(h.began, event{Restart: &r}))
	if !last.LeaderlessSince.IsZero() {
		h.writeGap(last.LeaderlessSince, h.began)
	}
	h.endInterval(nil) // from here on a crash is recognized
}

// Run writes the history until ctx ends. Call it after Start.
func (h *History) Run(ctx context.Context) {
	for n := 1; ; n++ {
		before := env.BootTime(h.cfg.Clock)
		if env.Sleep(ctx, h.cfg.Clock, failoverPoll) != nil {
			return
		}
		slept, now := env.BootTime(h.cfg.Clock)-before, h.now()
		h.mu.Lock()
		if slept >= outageMin { // the process was paused, and Raft may never notice that it had no leader
			h.writeGap(now.Add(-slept), now)
		}
		h.writeEvents()
		if n%int(intervalLength/failoverPoll) == 0 {
			h.endInterval(nil)
		}
		h.mu.Unlock()
	}
}

// Close writes the last interval, and how the node stopped. Later calls, and a call without Start,
// do nothing.
func (h *History) Close(stop Stop) {
	h.mu.Lock()
	defer h.mu.Unlock()
	_, totals := h.cfg.Meter.Totals()
	stop.CutOff = int(totals.CutOffCounts[meter.Shutdown])
	h.writeEvents()
	h.endInterval(&stop)
	h.began = time.Time{}
}

// endInterval writes the meter's current interval. h.mu is held.
func (h *History) endInterval(stop *Stop) {
	if h.began.IsZero() {
		return
	}
	now := h.now()
	load, disruptions := h.cfg.Meter.EndInterval()
	var calls uint64
	for _, m := range load.Methods {
		calls += m.Times.Count()
	}
	h.callRate.Store(math.Float64bits(float64(calls) / max(now.Sub(h.began), intervalLength).Seconds()))
	load.KeepHottest(intervalSessions)
	if !disruptions.IsEmpty() {
		h.checkError(h.events.append(now, event{Disruptions: &disruptions}))
	}
	record := interval{Began: h.began, Version: h.cfg.Version, Load: load, Stop: stop, LeaderlessSince: h.leaderlessSince()}
	h.checkError(h.load.append(now, record))
	h.began = now
}

// CallsPerSecond returns the rate at which handlers ran in the last interval. It does not wait for the disk.
func (h *History) CallsPerSecond() float64 { return math.Float64frombits(h.callRate.Load()) }

// writeEvents writes the failovers, losses and vacancies that are new or have changed. h.mu is held.
func (h *History) writeEvents() {
	if h.began.IsZero() {
		return
	}
	for _, f := range h.failovers.update(h.cfg.Failovers()) {
		h.checkError(h.events.append(h.now(), event{Failover: &f}))
	}
	for _, l := range h.losses.take() {
		h.checkError(h.events.append(h.now(), event{Loss: &l}))
	}
	h.writeVacancies()
}

// checkError counts a failed file operation, and logs it unless the former operation failed too.
// h.mu is held.
func (h *History) checkError(err error) {
	if err != nil {
		h.failures.Add(1)
		if !h.failing {
			h.cfg.Log.Warn("cannot use the history: `baton top` and `baton report` will lack records of this node", "err", err)
		}
	}
	h.failing = err != nil
}

// Stats holds a History's counters since the node's start.
type Stats struct {
	Failures  uint64              // failed reads and writes of the files
	Failovers histogram.Durations // durations of the failovers that this node handled
}

// Stats returns the counters. It does not wait for the disk.
func (h *History) Stats() Stats { return Stats{h.failures.Load(), h.failovers.durations()} }
