package store

import (
	"slices"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
)

// SetVoters applies the Raft configuration at log index, given the ids of its voters.
// It must be called in log order, like Apply, and returns events like Apply. Only a
// change of the voters starts a new voter configuration, so that a non-voter's joining
// does not interrupt a fence.
//
// It panics if index is not above the last one.
func (s *Store) SetVoters(index uint64, voters []string) []Event {
	if index <= s.index {
		panic("store: a configuration at or below the last entry")
	}
	s.index = index
	s.position = CommandPosition(index, 0)
	voters = slices.Sorted(slices.Values(voters))
	if slices.Equal(voters, s.voters) {
		return nil
	}
	s.voterConfig, s.voters = index, voters
	return []Event{{Kind: EventVoters}}
}

// Voters returns the log index of the current voter configuration, or 0, and the sorted
// ids of its voters. The slice must not be modified.
func (s *Store) Voters() (config uint64, voters []string) { return s.voterConfig, s.voters }

// LeaseDuration returns the length of new leases.
func (s *Store) LeaseDuration() time.Duration {
	return time.Duration(clampLease(s.leaseUS)) * time.Microsecond
}

// clampLease returns us limited to the valid lease lengths, or the default for 0.
func clampLease(us uint64) uint64 {
	if us == 0 {
		us = wire.LeaseUSDefault
	}
	return min(max(us, wire.LeaseUSMin), wire.LeaseUSMax)
}

func (s *Store) applySetLease(c *wire.SetLease, res *wire.Result) {
	us := c.GetLeaseUs()
	switch {
	case us < wire.LeaseUSMin || us > wire.LeaseUSMax:
		res.Code = wire.Code_BAD_REQUEST
	case us == s.leaseUS:
		res.Duplicate = true
	default:
		s.leaseUS = us
		s.emitEvent(Event{Kind: EventCluster})
	}
}

func voterRows(ids []string) []*wire.Voter {
	out := make([]*wire.Voter, len(ids))
	for i, id := range ids {
		out[i] = &wire.Voter{Id: id}
	}
	return out
}
