package group

import (
	"errors"
	"io"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/hashicorp/raft"
	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/wire"
)

// toy is a state machine that holds a set of words. A command carries its word in the only
// way that the wire format offers, as a field of an arbitrary message. The empty word is the no-op.
type toy struct {
	group   *Group
	skipped atomic.Bool // an entry was applied without results

	mu     sync.Mutex
	words  []string // in the order of their first addition
	index  uint64
	voters VoterConfig
}

func toyCommand(word string) *wire.Command {
	return &wire.Command{Kind: &wire.Command_Locate{Locate: &wire.Locate{Session: word}}}
}

func toyWord(cmd *wire.Command) string { return cmd.GetLocate().GetSession() }

func (*toy) IsValidCommand(cmd *wire.Command) bool   { return cmd.GetKind() != nil }
func (*toy) FollowsPrevious(cmd *wire.Command) bool  { return strings.HasPrefix(toyWord(cmd), "+") }
func (*toy) WrittenSession(cmd *wire.Command) string { return cmd.GetWrite().GetSession() }
func (*toy) Noop() *wire.Command                     { return toyCommand("") }
func (*toy) FollowersAwait(cmd *wire.Command, forwarded bool) bool {
	return forwarded && toyWord(cmd) == ""
}
func (*toy) Encode(e *wire.Entry) ([]byte, error) { return proto.Marshal(e) }
func (*toy) IndexOf(r *wire.Result) uint64        { return r.GetPosition() }
func (*toy) Backlog() Backlog                     { return Backlog{} }
func (*toy) UsesLeaderLease() bool                { return true }
func (*toy) Snapshot() (raft.FSMSnapshot, error)  { return nil, errors.ErrUnsupported }
func (*toy) Restore(io.ReadCloser) error          { return errors.ErrUnsupported }

func (*toy) EntryTime(data []byte) (uint64, bool) {
	e := &wire.Entry{}
	err := proto.Unmarshal(data, e)
	return e.GetTimeUs(), err == nil
}

func (m *toy) Apply(l *raft.Log) any {
	e := &wire.Entry{}
	if err := proto.Unmarshal(l.Data, e); err != nil {
		panic(err)
	}
	defer m.group.NotifyApplied(l.Index)
	m.mu.Lock()
	defer m.mu.Unlock()
	m.index = l.Index
	var results []*wire.Result
	for _, cmd := range e.GetCommands() {
		if word := toyWord(cmd); word != "" && !slices.Contains(m.words, word) {
			m.words = append(m.words, word)
		}
		results = append(results, &wire.Result{Position: l.Index})
	}
	return results
}

func (m *toy) ApplyWithoutResults(l *raft.Log) {
	m.skipped.Store(true)
	m.Apply(l)
}

func (m *toy) StoreConfiguration(index uint64, config raft.Configuration) {
	defer m.group.NotifyApplied(index)
	m.mu.Lock()
	defer m.mu.Unlock()
	m.index = index
	if voters := slices.Sorted(slices.Values(votersOf(config))); !slices.Equal(voters, m.voters.Voters) {
		m.voters = VoterConfig{Index: index, Voters: voters}
	}
}

func (m *toy) Index() uint64 {
	_, index := m.Voters()
	return index
}

func (m *toy) Voters() (VoterConfig, uint64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.voters, m.index
}

func (m *toy) list() []string {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.Clone(m.words)
}
