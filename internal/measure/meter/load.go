package meter

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/baton-cluster/baton/internal/measure/histogram"
)

// Load describes the handlers that ran in a period, and what was refused. The zero value is empty.
type Load struct {
	Methods  map[Method]MethodLoad  `json:"methods,omitempty"`
	Sessions map[string]SessionLoad `json:"sessions,omitempty"` // only the hottest
	Refusals map[string]uint64      `json:"refusals,omitempty"` // by the label of the error code
}

// MethodLoad describes the runs of one method.
type MethodLoad struct {
	Times  histogram.Durations `json:"times"`
	Errors map[string]uint64   `json:"errors,omitempty"` // by the label of the error code
}

// SessionLoad describes the runs of one session's handlers.
type SessionLoad struct {
	Calls uint64        `json:"calls"`
	Time  time.Duration `json:"time"`
	Bytes uint64        `json:"bytes"`
}

func (l *SessionLoad) add(other SessionLoad) {
	l.Calls += other.Calls
	l.Time += other.Time
	l.Bytes += other.Bytes
}

// A Measure is a quantity by which sessions are ranked.
type Measure uint8

// The measures.
const (
	ByCalls Measure = iota
	ByTime
	ByBytes
	measureCount
)

func (l SessionLoad) weight(by Measure) uint64 {
	return [measureCount]uint64{l.Calls, uint64(l.Time), l.Bytes}[by]
}

// Add adds other to l. They share no memory afterwards.
func (l *Load) Add(other Load) {
	l.Refusals = addCounts(l.Refusals, other.Refusals)
	for method, load := range other.Methods {
		l.addMethod(method, load)
	}
	if l.Sessions == nil {
		l.Sessions = map[string]SessionLoad{}
	}
	for id, load := range other.Sessions {
		load.add(l.Sessions[id])
		l.Sessions[id] = load
	}
}

func (l *Load) addMethod(method Method, load MethodLoad) {
	if l.Methods == nil {
		l.Methods = map[Method]MethodLoad{}
	}
	sum := l.Methods[method]
	sum.Times.Add(load.Times)
	sum.Errors = addCounts(sum.Errors, load.Errors)
	l.Methods[method] = sum
}

// ForgetAlarmNames counts all alarms as Other, and reports whether any had a name.
func (l *Load) ForgetAlarmNames() (changed bool) {
	for method, load := range l.Methods {
		if nameless := method.WithoutAlarmName(); nameless != method {
			delete(l.Methods, method)
			l.addMethod(nameless, load)
			changed = true
		}
	}
	return changed
}

// addCounts adds other to sum, which may be nil, and returns sum.
func addCounts(sum, other map[string]uint64) map[string]uint64 {
	for key, n := range other {
		if sum == nil {
			sum = map[string]uint64{}
		}
		sum[key] += n
	}
	return sum
}

// Hottest returns the ids of up to n sessions, hottest first.
func (l *Load) Hottest(by Measure, n int) []string {
	ids := slices.SortedFunc(maps.Keys(l.Sessions), func(a, b string) int {
		return cmp.Or(cmp.Compare(l.Sessions[b].weight(by), l.Sessions[a].weight(by)), cmp.Compare(a, b))
	})
	return ids[:min(n, len(ids))]
}

// KeepHottest drops the sessions that are not among the n hottest by any measure.
func (l *Load) KeepHottest(n int) {
	kept := map[string]SessionLoad{}
	for by := range measureCount {
		for _, id := range l.Hottest(by, n) {
			kept[id] = l.Sessions[id]
		}
	}
	l.Sessions = kept
}
