package checker

import (
	"fmt"
	"slices"
	"sort"
	"strings"

	"github.com/baton-cluster/baton/admin"
)

type sessionEpoch struct {
	session string
	epoch   uint64
}

// checkOwners checks that each epoch of each session has one owner across all
// sources: replies, the cluster's histories, and the nodes' own records.
func (f *Findings) checkOwners(h *History) {
	who := map[sessionEpoch]map[string]bool{}
	incarnations := map[sessionEpoch]map[uint64]bool{}
	note := func(session string, epoch uint64, owner string, incarnation uint64) {
		if epoch == 0 || owner == "" {
			return
		}
		k := sessionEpoch{session, epoch}
		if who[k] == nil {
			who[k], incarnations[k] = map[string]bool{}, map[uint64]bool{}
		}
		who[k][h.nodeName(owner)] = true
		if incarnation != 0 {
			incarnations[k][incarnation] = true
		}
	}
	for _, o := range h.Ops {
		if o.Acked {
			note(o.Session, o.Epoch, o.Owner, 0)
		}
	}
	for id, changes := range h.Owners {
		for _, c := range changes {
			note(id, c.Epoch, c.Owner, c.Incarnation)
		}
	}
	for _, s := range h.OwnershipIntervals {
		note(s.Session, s.Epoch, s.Worker, s.Incarnation)
	}
	for _, k := range sortedEpochs(who) {
		if len(who[k]) > 1 || len(incarnations[k]) > 1 {
			f.AddViolations(
				&f.DoubleOwned,
				1,
				"session %s: epoch %d had the owners %s",
				k.session,
				k.epoch,
				ownerList(who[k], incarnations[k]),
			)
		}
	}
	f.checkEpochsRecorded(h)
}

// checkEpochsRecorded finds replies whose epoch is missing from the cluster's
// history, as far back as that history reaches.
func (f *Findings) checkEpochsRecorded(h *History) {
	recorded := map[sessionEpoch]bool{}
	oldest := map[string]uint64{}
	for id, changes := range h.Owners {
		for i, c := range changes {
			recorded[sessionEpoch{id, c.Epoch}] = true
			if i == 0 {
				oldest[id] = c.Epoch
			}
		}
	}
	missing := map[sessionEpoch]map[string]bool{}
	for _, o := range h.Ops {
		k := sessionEpoch{o.Session, o.Epoch}
		from, known := oldest[o.Session]
		if o.Acked && o.Epoch != 0 && known && o.Epoch >= from && !recorded[k] {
			if missing[k] == nil {
				missing[k] = map[string]bool{}
			}
			missing[k][h.nodeName(o.Owner)] = true
		}
	}
	for _, k := range sortedEpochs(missing) {
		f.AddViolations(
			&f.DoubleOwned,
			1,
			"session %s: %s served under epoch %d, which the cluster never gave",
			k.session,
			ownerList(missing[k], nil),
			k.epoch,
		)
	}
}

func (h *History) nodeName(owner string) string {
	if n, ok := h.Names[owner]; ok {
		return n
	}
	return owner
}

func ownerList(names map[string]bool, incarnations map[uint64]bool) string {
	var out []string
	for n := range names {
		out = append(out, n)
	}
	sort.Strings(out)
	var inc []string
	for i := range incarnations {
		inc = append(inc, fmt.Sprint(i))
	}
	sort.Strings(inc)
	if len(inc) > 1 {
		return strings.Join(out, ", ") + " (incarnations " + strings.Join(inc, ", ") + ")"
	}
	return strings.Join(out, ", ")
}

func sortedEpochs(m map[sessionEpoch]map[string]bool) []sessionEpoch {
	out := make([]sessionEpoch, 0, len(m))
	for k := range m {
		out = append(out, k)
	}
	sort.Slice(out, func(i, j int) bool {
		if out[i].session != out[j].session {
			return out[i].session < out[j].session
		}
		return out[i].epoch < out[j].epoch
	})
	return out
}

// span is the range of log positions in which a session was served under one
// epoch.
type span struct {
	epoch       uint64
	first, last uint64
	owner       string
}

// checkIntervals checks that the serving intervals of different epochs never
// overlap: ordered by epoch, each begins after all earlier intervals have
// ended. They come from the positions in replies to writes, and from the nodes'
// records. Only positions of the same cell can be compared.
func (f *Findings) checkIntervals(h *History) {
	spans := map[string]map[uint64]*span{}
	note := func(session string, epoch, first, last uint64, owner string) {
		if epoch == 0 || first == 0 {
			return
		}
		if spans[session] == nil {
			spans[session] = map[uint64]*span{}
		}
		s := spans[session][epoch]
		if s == nil {
			spans[session][epoch] = &span{epoch, first, last, owner}
			return
		}
		s.first, s.last = min(s.first, first), max(s.last, last)
	}
	for _, o := range h.Ops {
		if o.Acked && o.isWrite() {
			note(o.Session, o.Epoch, o.Index, o.Index, h.nodeName(o.Owner))
		}
	}
	for _, s := range h.OwnershipIntervals {
		note(s.Session, s.Epoch, s.First, s.Last, h.nodeName(s.Worker))
	}
	for _, id := range sortedKeys(spans) {
		list := make([]*span, 0, len(spans[id]))
		for _, s := range spans[id] {
			list = append(list, s)
		}
		sort.Slice(list, func(i, j int) bool { return list[i].epoch < list[j].epoch })
		latestIn := map[string]*span{} // by cell
		for _, s := range list {
			cell, known := h.Cells[s.owner]
			if h.Cells != nil && !known {
				cell = "of " + s.owner // the node has left the cluster
			}
			latest := latestIn[cell]
			if latest != nil && s.first <= latest.last {
				f.AddViolations(
					&f.DoubleOwned,
					1,
					"session %s: %s served under epoch %d until %d, %s under epoch %d from %d",
					id,
					latest.owner,
					latest.epoch,
					latest.last,
					s.owner,
					s.epoch,
					s.first,
				)
			}
			if latest == nil || s.last > latest.last {
				latestIn[cell] = s
			}
		}
	}
}

func sortedKeys[V any](m map[string]V) []string {
	out := make([]string, 0, len(m))
	for k := range m {
		out = append(out, k)
	}
	sort.Strings(out)
	return out
}

// hasPivoted reports whether a migration has changed the owner.
func hasPivoted(m admin.MigrationInfo) bool {
	return strings.EqualFold(m.State, "completed") || strings.EqualFold(m.State, "verifying") || strings.EqualFold(m.State, "completing")
}

// checkMigrations checks that every migration that has pivoted is in its
// session's ownership history, with its target as the owner.
func (f *Findings) checkMigrations(h *History) {
	for _, m := range h.Migrations {
		changes, known := h.Owners[m.Session]
		if !known || len(changes) == 0 || !hasPivoted(m) || m.Epoch < changes[0].Epoch {
			continue
		}
		ok := false
		for _, c := range changes {
			ok = ok || c.Epoch == m.Epoch && c.Migration == m.Migration && h.nodeName(c.Owner) == h.nodeName(m.To)
		}
		if !ok {
			f.AddViolations(
				&f.Contradictions,
				1,
				"session %s: migration %d to %s is done, but epoch %d in the session's history does not match it",
				m.Session,
				m.Migration,
				m.To,
				m.Epoch,
			)
		}
	}
}

// CountPivots counts the migrations that have pivoted, for the sessions that have an
// ownership history. A batch counts once for each of those sessions.
func (h *History) CountPivots() int {
	done, batches := map[uint64]bool{}, map[uint64]bool{}
	for _, m := range h.Migrations {
		if _, ours := h.Owners[m.Session]; ours && hasPivoted(m) {
			done[m.Migration] = true
		}
		if m.Sessions > 0 {
			batches[m.Migration] = true
		}
	}
	n := len(done)
	for _, changes := range h.Owners {
		for _, c := range changes {
			if batches[c.Migration] {
				n++
			}
		}
	}
	return n
}

// Outage records that a node was killed or paused.
type Outage struct {
	Node  string
	AtUS  int64             // ledger time
	Owned map[string]uint64 // its sessions and their epochs just before
}

// FailoverDurations returns, for each session of a killed or paused node, the time from
// the outage to the first reply under a later epoch, in microseconds. It omits
// sessions that never replied, and sessions that got their new owner by a
// migration.
func (h *History) FailoverDurations(outages []Outage) []int64 {
	var took []int64
	for _, out := range outages {
		first := map[string]Op{}
		for _, o := range h.Ops {
			epoch, owned := out.Owned[o.Session]
			if !owned || !o.Acked || o.Epoch <= epoch {
				continue
			}
			if was, ok := first[o.Session]; !ok || o.EndUS < was.EndUS {
				first[o.Session] = o
			}
		}
		for _, id := range sortedKeys(out.Owned) {
			o, ok := first[id]
			if !ok || !h.wasReassigned(id, out.Owned[id], o.Epoch) {
				continue
			}
			took = append(took, max(0, o.EndUS-out.AtUS))
		}
	}
	return took
}

// wasReassigned reports whether the session got a new owner without a migration,
// in an epoch in (from, to]. The cluster keeps only a session's last changes;
// for earlier epochs the client's observations are used.
func (h *History) wasReassigned(session string, from, to uint64) bool {
	changes := h.Owners[session]
	for _, c := range changes {
		if c.Epoch > from && c.Epoch <= to && c.Migration == 0 {
			return true
		}
	}
	return len(changes) > 0 && changes[0].Epoch > from && slices.ContainsFunc(h.Moves, func(m ObservedMove) bool {
		return m.Session == session && m.Epoch > from && m.Epoch <= to && !m.Planned
	})
}

// Pauses returns the pauses of planned moves, as clients measured them, in
// microseconds.
func (h *History) Pauses() []int64 {
	var out []int64
	for _, m := range h.Moves {
		if m.Planned {
			out = append(out, m.PauseUS)
		}
	}
	return out
}

// QuantilesOf returns the quantiles of values, all zero if there are none.
func QuantilesOf(values []int64) admin.Quantiles {
	if len(values) == 0 {
		return admin.Quantiles{}
	}
	v := append([]int64(nil), values...)
	slices.Sort(v)
	at := func(q float64) int64 { return v[int(q*float64(len(v)-1)+0.5)] }
	return admin.Quantiles{P50: at(0.5), P99: at(0.99), Max: v[len(v)-1]}
}

// MergeIntervals merges newer reports of nodes into earlier reports, because a
// node that restarts forgets its records.
func MergeIntervals(old, more []admin.OwnershipInterval) []admin.OwnershipInterval {
	type key struct {
		sessionEpoch
		worker      string
		incarnation uint64
	}
	at := map[key]int{}
	out := append([]admin.OwnershipInterval(nil), old...)
	for i, s := range out {
		at[key{sessionEpoch{s.Session, s.Epoch}, s.Worker, s.Incarnation}] = i
	}
	for _, s := range more {
		k := key{sessionEpoch{s.Session, s.Epoch}, s.Worker, s.Incarnation}
		i, ok := at[k]
		if !ok {
			at[k] = len(out)
			out = append(out, s)
			continue
		}
		out[i].First, out[i].Last = min(out[i].First, s.First), max(out[i].Last, s.Last)
		out[i].Active = s.Active
	}
	return out
}
