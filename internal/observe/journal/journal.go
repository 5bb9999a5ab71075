// Package journal keeps a node's recent history in its data directory: the figures of package meter
// for each interval, restarts and failovers. [Reader] merges the journals of all nodes for the admin
// methods Top and Report. A journal is not replicated, and a node that cannot write it keeps serving.
package journal

import (
	"context"
	"log/slog"
	"math"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/measure/histogram"
	"github.com/baton-cluster/baton/internal/measure/meter"
)

const (
	// intervalLength is how often the meter's figures are written. A crash loses the current interval.
	intervalLength = 10 * time.Second
	// failoverPoll is how often the director's failovers are checked.
	failoverPoll = time.Second
	// intervalSessions is how many sessions of an interval are kept for each measure.
	intervalSessions = 20
	// The sizes at which the two files are rotated. Each takes up to twice as much space.
	loadBytesMax  = 4 << 20
	eventBytesMax = 2 << 20
)

// Config holds the dependencies of a Journal. All fields are required.
type Config struct {
	Dir           string // the node's data directory
	Name, Version string // of this node
	Meter         *meter.Meter
	// Failovers returns the latest failovers that this node has handled as the leader.
	Failovers func() []admin.Failover
	Clock     env.Clock
	Log       *slog.Logger
}

// interval is a record of the load file. Its time is the interval's end. An idle node writes
// intervals too, so that the last record dates a crash.
type interval struct {
	Began   time.Time  `json:"began"`
	Version string     `json:"version"`
	Load    meter.Load `json:"load"`
	Stop    *Stop      `json:"stop,omitempty"` // only in the last interval before a stop
}

// Stop describes how a node stopped.
type Stop struct {
	SessionsLeft int    `json:"sessions_left"`
	CutOff       int    `json:"cut_off"` // Journal.Close sets it
	Reason       string `json:"reason"`  // empty if the node stopped as planned
}

// event is a record of the event file. One field is set. Events have their own file because they
// are rare, and can so be kept much longer than the load.
type event struct {
	Restart     *admin.Restart     `json:"restart,omitempty"`
	Failover    *failover          `json:"failover,omitempty"`
	Disruptions *meter.Disruptions `json:"disruptions,omitempty"`
}

// Journal is one node's journal. It is safe for concurrent use.
type Journal struct {
	cfg       Config
	failures  atomic.Uint64
	failovers failoverTracker
	callRate  atomic.Uint64 // the bits of CallsPerSecond

	mu      sync.Mutex // guards the files and the fields below
	load    file[interval]
	events  file[event]
	began   time.Time // of the current interval; zero before Start and after Close
	failing bool      // the latest write failed
}

// New returns a Journal, which writes nothing before Start.
func New(cfg Config) *Journal {
	return &Journal{
		cfg:    cfg,
		load:   file[interval]{filepath.Join(cfg.Dir, "load.journal"), loadBytesMax},
		events: file[event]{filepath.Join(cfg.Dir, "events.journal"), eventBytesMax},
	}
}

func (j *Journal) now() time.Time { return j.cfg.Clock.Wall().UTC() }

// Start records that the node has begun to serve, and how its former process ended.
func (j *Journal) Start() {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.began = j.now()
	at, last, err := j.load.last()
	j.checkError(err)
	r := admin.Restart{Node: j.cfg.Name, StoppedAt: at, StartedAt: j.began, FromVersion: last.Version, Version: j.cfg.Version}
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
	j.checkError(j.events.append(j.began, event{Restart: &r}))
	j.endInterval(nil) // from here on a crash is recognized
}

// Run writes the journal until ctx ends. Call it after Start.
func (j *Journal) Run(ctx context.Context) {
	for n := 1; env.Sleep(ctx, j.cfg.Clock, failoverPoll) == nil; n++ {
		j.mu.Lock()
		j.writeFailovers()
		if n%int(intervalLength/failoverPoll) == 0 {
			j.endInterval(nil)
		}
		j.mu.Unlock()
	}
}

// Close writes the last interval, and how the node stopped. Later calls, and a call without Start,
// do nothing.
func (j *Journal) Close(stop Stop) {
	j.mu.Lock()
	defer j.mu.Unlock()
	_, totals := j.cfg.Meter.Totals()
	stop.CutOff = int(totals.CutOffCounts[meter.Shutdown])
	j.writeFailovers()
	j.endInterval(&stop)
	j.began = time.Time{}
}

// endInterval writes the meter's current interval. j.mu is held.
func (j *Journal) endInterval(stop *Stop) {
	if j.began.IsZero() {
		return
	}
	now := j.now()
	load, disruptions := j.cfg.Meter.EndInterval()
	var calls uint64
	for _, m := range load.Methods {
		calls += m.Times.Count()
	}
	j.callRate.Store(math.Float64bits(float64(calls) / max(now.Sub(j.began), intervalLength).Seconds()))
	load.KeepHottest(intervalSessions)
	if !disruptions.IsEmpty() {
		j.checkError(j.events.append(now, event{Disruptions: &disruptions}))
	}
	j.checkError(j.load.append(now, interval{Began: j.began, Version: j.cfg.Version, Load: load, Stop: stop}))
	j.began = now
}

// CallsPerSecond returns the rate at which handlers ran in the last interval. It does not wait for the disk.
func (j *Journal) CallsPerSecond() float64 { return math.Float64frombits(j.callRate.Load()) }

// writeFailovers writes the failovers that are new or have changed. j.mu is held.
func (j *Journal) writeFailovers() {
	if j.began.IsZero() {
		return
	}
	for _, f := range j.failovers.update(j.cfg.Failovers()) {
		j.checkError(j.events.append(j.now(), event{Failover: &f}))
	}
}

// checkError counts a failed file operation, and logs it unless the former operation failed too.
// j.mu is held.
func (j *Journal) checkError(err error) {
	if err != nil {
		j.failures.Add(1)
		if !j.failing {
			j.cfg.Log.Warn("cannot use the journal: `baton top` and `baton report` will lack records of this node", "err", err)
		}
	}
	j.failing = err != nil
}

// Stats holds a Journal's counters since the node's start.
type Stats struct {
	Failures  uint64              // failed reads and writes of the files
	Failovers histogram.Durations // durations of the failovers that this node handled
}

// Stats returns the counters. It does not wait for the disk.
func (j *Journal) Stats() Stats { return Stats{j.failures.Load(), j.failovers.durations()} }
