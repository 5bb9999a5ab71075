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
	Index  uint64
	Voters []string // ids, rising
}

// VoterConfigs holds the logged and the applied voters. The two differ while a
// change is in progress: it is in this node's log, and not yet applied here.
type VoterConfigs struct {
	// Logged is the latest configuration in this node's log, and Applied the
	// latest that its state machine has applied.
	Logged, Applied VoterConfig
}

// NoChangePending reports that no change is in progress here.
func (v VoterConfigs) NoChangePending() bool { return v.Logged.Index == v.Applied.Index }

// VoterConfigs returns the logged and the applied voters. Logged is never older
// than Applied.
func (g *Group) VoterConfigs() (v VoterConfigs) {
	var applied uint64
	v.Applied, applied = g.fsm.Voters()
	// Read the log after the state machine, so that Logged is not older than
	// Applied.
	v.Logged = g.logged.latest(v.Applied, applied)
	return v
}

// loggedVoters follows the configuration entries of Raft's log as they are appended, read at
// start, or truncated. Only entries above the applied index count; the state machine knows
// the voters up to there.
type loggedVoters struct {
	mu      sync.Mutex
	entries []VoterConfig // of configuration entries, by rising index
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

// latest returns the voters at the end of the log: the state machine's config,
// updated by the configuration entries above the index applied.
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

// needsFollowerToCommit reports whether this node leads and needs another server to commit.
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

// replicatesTo reports whether this node leads in term and to is one of the servers.
func (g *Group) replicatesTo(to raft.ServerID, term uint64) bool {
	r := g.opened.Load()
	if r == nil || r.State() != raft.Leader || r.CurrentTerm() != term {
		return false
	}
	servers := r.GetConfiguration().Configuration().Servers
	return slices.ContainsFunc(servers, func(s raft.Server) bool { return s.ID == to })
}

// LoggedVoters returns the newest voters in this node's log, given the voters that the
// state machine had at index.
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
