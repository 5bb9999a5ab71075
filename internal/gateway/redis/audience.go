package redis

import (
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/baton-cluster/baton/internal/keyspace"
)

// Names of sharded channels begin with shardMark, but for those that clients send and get. Messages
// of SPUBLISH reach the subscriptions of SSUBSCRIBE only, whatever the name. patternMark does the same
// for patterns in the lists of Server.Channels.
const (
	shardMark   = "\x00shard\x00"
	patternMark = "\x00pattern\x00"
)

// audience counts the subscriptions of one user's connections.
type audience struct {
	mu                 sync.Mutex
	channels, patterns map[string]int
	weight             int // of patterns
}

// patternWeightMax bounds the patterns of one user, as each of its messages is matched with all of
// them: to 8,192 that have one star at their end.
const patternWeightMax = 8 << 10

// patternWeight is about how often a pattern passes over a channel's name.
func patternWeight(pattern string) int {
	_, repeated, _ := strings.Cut(pattern, "*")
	return 1 + len(repeated)
}

// hasRoom reports whether the user may subscribe to these patterns, too.
func (a *audience) hasRoom(patterns [][]byte) bool {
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

// add adds n to how often a user has subscribed to a name by a kind of command.
func (all *audiences) add(u *user, kind, name string, n int) {
	a := &u.audience
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.channels == nil {
		a.channels, a.patterns = map[string]int{}, map[string]int{}
		all.update(func(users []*user) []*user { return append(users, u) })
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
		all.update(func(users []*user) []*user {
			return slices.DeleteFunc(users, func(other *user) bool { return other == u })
		})
	}
}

func (all *audiences) update(change func([]*user) []*user) {
	all.mu.Lock()
	defer all.mu.Unlock()
	users := change(slices.Clone(all.list()))
	all.users.Store(&users)
}

func (all *audiences) list() []*user {
	if users := all.users.Load(); users != nil {
		return *users
	}
	return nil
}

// each calls fn, under its lock, with the audience of each user who may use a channel. With partial,
// name is only the beginning of channels.
func (all *audiences) each(name string, partial bool, fn func(*audience)) {
	name = strings.TrimPrefix(strings.TrimPrefix(name, shardMark), patternMark)
	for _, u := range all.list() {
		if strings.HasPrefix(name, u.prefix) || partial && strings.HasPrefix(u.prefix, name) {
			u.audience.mu.Lock()
			fn(&u.audience)
			u.audience.mu.Unlock()
		}
	}
}

// cheapWork is how much work of matching is done without waiting for the user's other matches.
const cheapWork = 20_000

// receivers returns how many subscriptions a message of the publisher meets. Patterns may take long,
// so they are matched without a lock.
func (all *audiences) receivers(publisher *user, channel string) (n int) {
	var patterns []string
	var counts []int
	work := 0
	all.each(channel, false, func(a *audience) {
		n += a.channels[channel]
		for pattern, count := range a.patterns {
			patterns, counts, work = append(patterns, pattern), append(counts, count), work+matchWork(pattern, channel)
		}
	})
	publisher.match(&publisher.commands, work, func() {
		for i, pattern := range patterns {
			if meets(pattern, channel) {
				n += counts[i]
			}
		}
	})
	return n
}

// match runs fn, which matches patterns with so much work.
func (u *user) match(p *pacer, work int, fn func()) {
	if work > cheapWork {
		u.matchers <- struct{}{}
		defer func() { <-u.matchers }()
	}
	fn()
	u.pay(p, stretch(work))
}

func matchWork(pattern, channel string) int {
	return workArgument + keyspace.MatchWork(pattern, channel)
}

// meets reports whether a message on the channel meets the pattern. Sharded channels know none.
func meets(pattern, channel string) bool {
	return !strings.HasPrefix(channel, shardMark) && keyspace.Match(pattern, channel)
}

// Subscribers returns how many clients of this server have subscribed to each channel by its name.
func (s *Server) Subscribers(channels []string) []int {
	counts := make([]int, len(channels))
	for i, name := range channels {
		s.audiences.each(name, false, func(a *audience) { counts[i] += a.channels[name] })
	}
	return counts
}

// Channels returns the channels that begin with prefix and have subscribers at this server.
func (s *Server) Channels(prefix string) (names []string) {
	ofPatterns := strings.HasPrefix(prefix, patternMark)
	s.audiences.each(prefix, true, func(a *audience) {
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
