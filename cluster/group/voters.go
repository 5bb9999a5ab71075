package group

import (
	"cmp"
	"slices"
	"sync"

	"github.com/hashicorp/raft"
)

// VoterConfig is a set of voters, identified by the log index of the entry that
// created it. Raft's own GetConfiguration().Index() cannot serve: it is always
// 0 in 1.8, and would also count changes that leave the voters the same.
type VoterConfig struct {
	Index uint64
	// Voters holds the ids of the voters in ascending order.
	Voters []string
}

// VoterConfigs holds two views of the voters on one node: according to its log, and according to its state machine. The
// two differ while a change of the voters is in the log but not yet applied.
type VoterConfigs struct {
	// Logged is the latest configuration in this node's log, and Applied the
	// latest that its state machine has applied.
	Logged, Applied VoterConfig
}

// NoChangePending reports whether this node has applied every change of the voters that its log holds.
func (v VoterConfigs) NoChangePending() bool { return v.Logged.Index == v.Applied.Index }

// VoterConfigs returns the voters according to the end of this node's log (Logged), and according to its state machine
// (Applied). Logged is never older than Applied.
func (g *Group) VoterConfigs() (v VoterConfigs) {
	var applied uint64
	v.Applied, applied = g.fsm.Voters()
	// Read the log after the state machine, so that Logged is not older than
	// Applied.
	v.Logged = g.logged.latest(v.Applied, applied)
	return v
}

// loggedVoters keeps a list of the configuration entries in this node's log, so that changes of the voters are known
// before they are applied. The log notifies it of each entry that is appended, read at the start, or removed.
type loggedVoters struct {
	mu sync.Mutex
	// entries holds the index and the voters of each configuration entry in the log, in ascending order of index.
	entries []VoterConfig
}

// EntryStored implements raftlog.Observer.
func (l *loggedVoters) EntryStored(e *raft.Log) {
	if e.Type != raft.LogConfiguration {
		return
	}
	voters := votersOf(raft.DecodeConfiguration(e.Data))
	slices.Sort(voters)
	l.mu.Lock()
	defer l.mu.Unlock()
	at, found := slices.BinarySearchFunc(l.entries, e.Index, func(v VoterConfig, i uint64) int {
		return cmp.Compare(v.Index, i)
	})
	if found {
		l.entries[at].Voters = voters
		return
	}
	l.entries = slices.Insert(l.entries, at, VoterConfig{e.Index, voters})
}

// EntriesDropped implements raftlog.Observer. It forgets the configurations that were removed from
// the log.
func (l *loggedVoters) EntriesDropped(lo, hi uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.entries = slices.DeleteFunc(l.entries, func(v VoterConfig) bool { return v.Index >= lo && v.Index <= hi })
}

// latest returns the voters at the end of the log. The arguments are the state machine's voters and the index of the
// last entry that it has applied. If no later configuration entry changes the set of voters, latest returns config.
func (l *loggedVoters) latest(config VoterConfig, applied uint64) VoterConfig {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, v := range l.entries {
		if v.Index > applied && !slices.Equal(v.Voters, config.Voters) {
			config = v
		}
	}
	return config
}

// needsFollowerToCommit reports whether this node leads a group of more than one voter, so that no entry can commit
// without a follower's acknowledgement.
func (g *Group) needsFollowerToCommit() bool {
	r := g.opened.Load()
	return r != nil && r.State() == raft.Leader && len(votersOf(r.GetConfiguration().Configuration())) > 1
}

// latestVoters returns the ids of the voters in Raft's latest configuration.
func (g *Group) latestVoters() []string {
	if r := g.opened.Load(); r != nil {
		return votersOf(r.GetConfiguration().Configuration())
	}
	return nil
}

// replicatesTo reports whether this node is the leader in the given term, and its Raft configuration contains the given
// server.
func (g *Group) replicatesTo(to raft.ServerID, term uint64) bool {
	r := g.opened.Load()
	if r == nil || r.State() != raft.Leader || r.CurrentTerm() != term {
		return false
	}
	servers := r.GetConfiguration().Configuration().Servers
	return slices.ContainsFunc(servers, func(s raft.Server) bool { return s.ID == to })
}

// LoggedVoters returns the voters according to the end of this node's log, including a change that is not applied yet.
// The caller passes the state machine's voters and the index of its last applied entry, which it must have read
// together.
func (g *Group) LoggedVoters(applied VoterConfig, index uint64) VoterConfig {
	return g.logged.latest(applied, index)
}

// votersOf returns the ids of the voters in config.
func votersOf(config raft.Configuration) (ids []string) {
	for _, s := range config.Servers {
		if s.Suffrage == raft.Voter {
			ids = append(ids, string(s.ID))
		}
	}
	return ids
}
