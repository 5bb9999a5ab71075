package raftlog

import (
	"slices"
	"testing"

	"github.com/baton-cluster/baton/test/rig"
)

// voteHistory is a VoteStore that keeps each value which a crash could leave.
type voteHistory struct{ values [][]byte }

func (h *voteHistory) Get([]byte) ([]byte, error) {
	if len(h.values) == 0 {
		return nil, errNotFound
	}
	return h.values[len(h.values)-1], nil
}

func (h *voteHistory) Set(_, value []byte) error {
	h.values = append(h.values, slices.Clone(value))
	return nil
}

func (*voteHistory) Close() error { return nil }

func TestCrashLeavesNoHalfOfAVote(t *testing.T) {
	history := &voteHistory{}
	v, _, err := readVote(history)
	rig.Must(t, err)
	candidates := []string{0: "", 1: "first", 2: "second"} // by term
	for term := uint64(1); term <= 2; term++ {
		rig.Must(t, v.SetUint64([]byte(VoteTermKey), term))
		rig.Must(t, v.SetUint64([]byte("probe"), term)) // another goroutine may write in between
		rig.Must(t, v.Set([]byte(CandidateKey), []byte(candidates[term])))
	}
	var term uint64
	for i := range history.values {
		crashed, _, err := readVote(&voteHistory{history.values[:i+1]})
		rig.Must(t, err)
		term, _ = crashed.GetUint64([]byte(VoteTermKey))
		if candidate, _ := crashed.Get([]byte(CandidateKey)); string(candidate) != candidates[term] {
			t.Errorf("after write %d, the vote of term %d is for %q", i+1, term, candidate)
		}
	}
	if term != 2 {
		t.Errorf("the last vote has term %d", term)
	}
}
