package redis

import (
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/baton-cluster/baton/store/keyspace"
)

// shardMark prefixes the internal names of sharded channels, so that SPUBLISH reaches only
// subscriptions of SSUBSCRIBE. patternMark likewise prefixes patterns in the results of
// Server.SubscribedChannels.
const (
	shardMark   = "\x00shard\x00"
	patternMark = "\x00pattern\x00"
)

// audience counts the subscriptions of one user's connections.
type audience struct {
	mu                 sync.Mutex
	channels, patterns map[string]int
	weight             int // the total patternWeight of its patterns
}

// patternWeightMax bounds the total weight of one user's patterns, because each message is matched
// against all of them. It allows 8,192 patterns whose only star is at the end.
const patternWeightMax = 8 << 10

// patternWeight estimates the cost of matching a pattern, as the number of passes over a
// channel's name.
func patternWeight(pattern string) int {
	_, repeated, _ := strings.Cut(pattern, "*")
	return 1 + len(repeated)
}

// hasCapacityForPatterns reports whether the user can add these pattern subscriptions without
// exceeding patternWeightMax.
func (a *audience) hasCapacityForPatterns(patterns [][]byte) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	weight := a.weight
	for _, p := range patterns {
		if a.patterns[string(p)] == 0 {
			weight += patternWeight(string(p))
		}
	}
	return weight <= patternWeightMax
}

// audiences holds the users that have subscriptions. Each has its own lock, so that a user with many
// subscriptions does not delay the others.
type audiences struct {
	mu    sync.Mutex // guards changes of users
	users atomic.Pointer[[]*user]
}

// addSubscriptions adds n to a user's count of subscriptions to a name. kind is the subscribing
// command.
func (all *audiences) addSubscriptions(u *user, kind, name string, n int) {
	a := &u.audience
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.channels == nil {
		a.channels, a.patterns = map[string]int{}, map[string]int{}
		all.updateUsers(func(users []*user) []*user { return append(users, u) })
	}
	counts, weight := a.channels, 0
	switch kind {
	case "psubscribe":
		counts, weight = a.patterns, patternWeight(name)
	case "ssubscribe":
		name = shardMark + name
	}
	if counts[name] == 0 {
		a.weight += weight
	}
	if counts[name] += n; counts[name] == 0 {
		delete(counts, name)
		a.weight -= weight
	}
	if len(a.channels)+len(a.patterns) == 0 {
		a.channels, a.patterns = nil, nil
		all.updateUsers(func(users []*user) []*user {
			return slices.DeleteFunc(users, func(other *user) bool { return other == u })
		})
	}
}

func (all *audiences) updateUsers(change func([]*user) []*user) {
	all.mu.Lock()
	defer all.mu.Unlock()
	users := change(slices.Clone(all.listUsers()))
	all.users.Store(&users)
}

func (all *audiences) listUsers() []*user {
	if users := all.users.Load(); users != nil {
		return *users
	}
	return nil
}

// forEachOfChannel calls fn, under the audience's lock, for each user who may use the channel. If
// partial is set, name is a prefix of channel names.
func (all *audiences) forEachOfChannel(name string, partial bool, fn func(*audience)) {
	name = strings.TrimPrefix(strings.TrimPrefix(name, shardMark), patternMark)
	for _, u := range all.listUsers() {
		if strings.HasPrefix(name, u.prefix) || partial && strings.HasPrefix(u.prefix, name) {
			u.audience.mu.Lock()
			fn(&u.audience)
			u.audience.mu.Unlock()
		}
	}
}

// cheapWork is the most pattern-matching work that may run without acquiring
// the semaphore user.matchers.
const cheapWork = 20_000

// countReceivers returns how many subscriptions match a message on channel. Patterns can be slow, so they
// are matched without a lock.
func (all *audiences) countReceivers(publisher *user, channel string) (n int) {
	var patterns []string
	var counts []int
	work := 0
	all.forEachOfChannel(channel, false, func(a *audience) {
		n += a.channels[channel]
		for pattern, count := range a.patterns {
			patterns, counts, work = append(patterns, pattern), append(counts, count), work+matchWork(pattern, channel)
		}
	})
	publisher.runPacedMatch(&publisher.commands, work, func() {
		for i, pattern := range patterns {
			if patternMatches(pattern, channel) {
				n += counts[i]
			}
		}
	})
	return n
}

// runPacedMatch runs fn, which matches subscription patterns, and charges its work to the
// pacer p.
func (u *user) runPacedMatch(p *cpuPacer, work int, fn func()) {
	if work > cheapWork {
		u.matchers <- struct{}{}
		defer func() { <-u.matchers }()
	}
	fn()
	u.chargeWorkAndWait(p, weighLongWork(work))
}

func matchWork(pattern, channel string) int {
	return workArgument + keyspace.MatchGlobWork(pattern, channel)
}

// patternMatches reports whether the channel matches the pattern. Sharded channels match no pattern.
func patternMatches(pattern, channel string) bool {
	return !strings.HasPrefix(channel, shardMark) && keyspace.MatchGlob(pattern, channel)
}

// CountSubscribers returns how many clients of this server have subscribed to each channel by its
// name.
func (s *Server) CountSubscribers(channels []string) []int {
	counts := make([]int, len(channels))
	for i, name := range channels {
		s.audiences.forEachOfChannel(name, false, func(a *audience) { counts[i] += a.channels[name] })
	}
	return counts
}

// SubscribedChannels returns the channels that begin with prefix and have subscribers at this server.
func (s *Server) SubscribedChannels(prefix string) (names []string) {
	ofPatterns := strings.HasPrefix(prefix, patternMark)
	s.audiences.forEachOfChannel(prefix, true, func(a *audience) {
		counts, mark := a.channels, ""
		if ofPatterns {
			counts, mark = a.patterns, patternMark
		}
		for name := range counts {
			if strings.HasPrefix(name, prefix[len(mark):]) && strings.HasPrefix(name, shardMark) == strings.HasPrefix(prefix, shardMark) {
				names = append(names, mark+name)
			}
		}
	})
	slices.Sort(names)
	return slices.Compact(names)
}
