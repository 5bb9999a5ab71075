package history

import (
	"time"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/internal/measure/meter"
	"github.com/baton-cluster/baton/internal/wire"
)

// excerptRequest selects the latest part of a history. It has a duration instead of a time,
// because the clocks of nodes may differ.
type excerptRequest struct {
	Since  time.Duration `json:"since"`
	Events bool          `json:"events"` // without it, the excerpt has only the load
	Steps  int           `json:"steps"`  // of the timeline
}

// excerpt is the sum of a part of one node's history.
type excerpt struct {
	Node        string              `json:"node"`
	Covered     time.Duration       `json:"covered"` // since the beginning of the first interval
	Truncated   bool                `json:"truncated"`
	Load        meter.Load          `json:"load"`
	Disruptions meter.Disruptions   `json:"disruptions"`
	Restarts    []admin.Restart     `json:"restarts"`
	Failovers   map[uint64]failover `json:"failovers"` // by incarnation
	Losses      []loss              `json:"losses,omitempty"`
	Gaps        []period            `json:"gaps,omitempty"`
	RecordsGaps bool                `json:"records_gaps,omitempty"` // false for a node of 0.7
	Timeline    timeline            `json:"timeline,omitempty"`
	Owners      map[string]string   `json:"owners,omitempty"` // node names, by the session ids of Load
}

// readExcerpt sums the requested records and the current interval.
func (h *History) readExcerpt(req excerptRequest) (excerpt, error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	now := h.now()
	e, since := excerpt{Node: h.cfg.Name, Failovers: map[uint64]failover{}}, now.Add(-req.Since)
	load, disruptions := h.cfg.Meter.Interval()
	e.Timeline = make(timeline, req.Steps)
	e.Load = load
	if !h.began.IsZero() {
		e.Covered = now.Sub(h.began)
		e.Timeline.addInterval(req.Since, e.Covered, 0, load)
	}
	var err error
	e.Truncated, err = h.load.read(since, func(ended time.Time, i interval) {
		e.Load.Add(i.Load)
		e.Timeline.addInterval(req.Since, now.Sub(i.Began), now.Sub(ended), i.Load)
		e.Covered = max(e.Covered, now.Sub(i.Began))
	})
	e.Load.KeepHottest(sessionsMax)
	if err == nil && req.Events {
		err = h.readEvents(since, &e)
		e.Disruptions.Add(disruptions)
		e.Disruptions.CutOffs = latest(e.Disruptions.CutOffs, admin.ReportListMax)
	}
	if err != nil {
		h.checkError(err)
		return excerpt{}, wire.Errorf(wire.Code_INTERNAL, "cannot read the history: %w", err)
	}
	return e, nil
}

// readEvents adds the events from since on to e. h.mu is held.
func (h *History) readEvents(since time.Time, e *excerpt) error {
	// The present gap comes first, so that it is not missed if it ends meanwhile.
	present, err := h.presentGaps()
	if err != nil {
		return err
	}
	e.Gaps, e.RecordsGaps = present, true
	h.writeEvents()
	truncated, err := h.events.read(since, func(_ time.Time, ev event) {
		switch {
		case ev.Restart != nil:
			e.Restarts = append(e.Restarts, *ev.Restart)
		case ev.Failover != nil:
			e.Failovers[ev.Failover.Incarnation] = *ev.Failover
		case ev.Loss != nil:
			e.Losses = append(e.Losses, *ev.Loss)
		case ev.Gap != nil:
			e.Gaps = append(e.Gaps, *ev.Gap)
		case ev.Disruptions != nil:
			e.Disruptions.Add(*ev.Disruptions)
		}
	})
	e.Truncated = e.Truncated || truncated
	return err
}

// latest returns the last n elements of list, or all if it has fewer.
func latest[T any](list []T, n int) []T { return list[max(len(list)-n, 0):] }
