package history

import (
	"cmp"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/cluster"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

// loss is the record of another node's unplanned end. Each voter writes one, so the record outlives any leader, and needs
// none that writes such records.
type loss struct {
	failover
	// Seen is when this node learned of the loss. A node that learns late, as after a pause, may have wrong times.
	Seen time.Time `json:"seen"`
}

// lossWatch finds the incarnations that end in the replicated state.
type lossWatch struct {
	workers map[string]*wire.WorkerRow // those that are not fenced, by id; only ObserveWorkers uses it

	mu    sync.Mutex
	found []loss // not yet written
}

// ObserveWorkers records the workers that were lost since its last call. Call it after each entry that changes a worker,
// from one goroutine. skipped is set if a snapshot has replaced entries, which leaves open why a worker has ended.
// It does not wait for the disk.
func (h *History) ObserveWorkers(view func(func(*state.Reader)), skipped bool) {
	type ending struct {
		worker   *wire.WorkerRow
		why      string
		sessions int
	}
	var endings []ending
	w := &h.losses
	before := w.workers
	w.workers = map[string]*wire.WorkerRow{}
	view(func(st *state.Reader) {
		for _, row := range st.Workers() {
			why := "its process has ended"
			if row.GetState() == wire.WorkerState_WORKER_STATE_FENCED {
				why = row.GetReason()
			} else {
				w.workers[row.GetId()] = row
			}
			if old := before[row.GetId()]; old != nil && old.GetIncarnation() != w.workers[row.GetId()].GetIncarnation() {
				endings = append(endings, ending{old, why, st.Counts().Owned[row.GetId()]})
			}
		}
	})
	for _, e := range endings {
		// Without a renewal, the worker has ended before this process started, and its entry is only being applied again.
		heard := h.cfg.TakeLastRenewal(e.worker.GetIncarnation())
		isDrained := e.worker.GetState() == wire.WorkerState_WORKER_STATE_DRAINING && e.sessions == 0 // as at a planned stop
		if heard.IsZero() || skipped || isDrained || e.worker.GetName() == h.cfg.Name {
			continue
		}
		l := loss{Seen: h.now(), failover: failover{Incarnation: e.worker.GetIncarnation(), FailoverReport: admin.FailoverReport{
			Node: e.worker.GetName(), At: heard.UTC(), Why: e.why, Sessions: e.sessions,
		}}}
		if v, led := findElection(h.cfg.Vacancies(), e.worker.GetId(), heard); led {
			l.At, l.ElectionUS = v.Began.UTC(), v.Ended.Sub(v.Began).Microseconds()
		}
		w.mu.Lock()
		w.found = append(w.found, l)
		w.mu.Unlock()
	}
}

// findElection returns the vacancy that the loss of a node has caused. heard is the node's last sign of life.
func findElection(list []cluster.Vacancy, id string, heard time.Time) (_ cluster.Vacancy, led bool) {
	i := slices.IndexFunc(list, func(v cluster.Vacancy) bool { return v.Former == id && v.Ended.After(heard) })
	if i < 0 {
		return cluster.Vacancy{}, false
	}
	return list[i], true
}

func (w *lossWatch) take() []loss {
	w.mu.Lock()
	defer w.mu.Unlock()
	found := w.found
	w.found = nil
	return found
}

// mergeFailovers returns one report for each lost incarnation. The voters know when it was lost. The leaders that have
// reassigned its sessions know how long that took.
func mergeFailovers(excerpts []excerpt) []admin.FailoverReport {
	var reassignments []failover
	var losses []loss
	for _, e := range excerpts {
		reassignments = slices.AppendSeq(reassignments, maps.Values(e.Failovers))
		losses = append(losses, e.Losses...)
	}
	merged := map[incarnationKey]failover{}
	slices.SortFunc(reassignments, func(a, b failover) int { return a.At.Compare(b.At) })
	for _, f := range reassignments {
		if first, seen := merged[f.key()]; seen {
			first.Sessions += f.Sessions
			first.InUse += f.InUse
			first.TookUS = max(first.TookUS, f.end().Sub(first.At).Microseconds())
			f = first
		}
		merged[f.key()] = f
	}
	slices.SortFunc(losses, func(a, b loss) int {
		return cmp.Or(cmp.Compare(a.Node, b.Node), cmp.Compare(a.Incarnation, b.Incarnation), a.Seen.Compare(b.Seen))
	})
	for _, l := range slices.CompactFunc(losses, func(a, b loss) bool { return a.key() == b.key() }) {
		f, reassigned := merged[l.key()]
		switch {
		case reassigned:
			if l.At.Before(f.At) {
				f.At, f.TookUS = l.At, f.end().Sub(l.At).Microseconds()
			}
			f.Why, f.ElectionUS = l.Why, max(f.ElectionUS, l.ElectionUS)
			f.TookUS = max(f.TookUS, f.ElectionUS)
		case l.Sessions == 0:
			f = l.failover
			f.TookUS = f.ElectionUS
		default:
			f = l.failover
		}
		merged[l.key()] = f
	}
	list := []admin.FailoverReport{}
	for _, f := range merged {
		list = append(list, f.FailoverReport)
	}
	slices.SortFunc(list, func(a, b admin.FailoverReport) int { return cmp.Or(a.At.Compare(b.At), cmp.Compare(a.Node, b.Node)) })
	return list
}
