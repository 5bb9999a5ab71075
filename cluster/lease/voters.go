package lease

import (
	"slices"
	"time"
)

// Electorate describes the servers that must agree to a fence.
type Electorate struct {
	// Config is the current voter configuration, in which withdrawals are counted.
	Config uint64
	Voters []string
	// Earlier are former sets of voters that may still support a lease.
	Earlier [][]string
	// MayFence is true if Earlier is complete, no change of voters is pending, and the leader is not about to hand over
	// its leadership.
	MayFence bool
}

// Voters tracks the voter configurations that a process applies, to find the former
// sets that may still support a lease (L4). The zero value is ready to use. Not safe
// for concurrent use.
type Voters struct {
	config uint64
	voters []string
	// earlier are the sets of voters that were replaced while this process ran.
	earlier []formerVoters
	// unknownUntil is the time until which unknown sets may support a lease, because a
	// snapshot replaced the log entries that listed them.
	unknownUntil time.Duration
	// over is the log index of a voter configuration whose predecessors support no lease any
	// more. The caller persists it across restarts.
	over uint64
}

// formerVoters is a replaced set of voters. It supports no lease after end.
type formerVoters struct {
	voters []string
	end    time.Duration
}

// Config returns the configuration that was applied last, 0 if there is none.
func (v *Voters) Config() uint64 { return v.config }

// ApplyConfig records the current voters. jump is true if they come from a snapshot, which
// may have skipped other configurations.
func (v *Voters) ApplyConfig(now time.Duration, config uint64, voters []string, jump bool) {
	switch {
	case config == v.config:
		return
	case jump:
		v.unknownUntil = now + VoterWait
	case v.config != 0: // otherwise this is the first configuration
		v.earlier = append(v.earlier, formerVoters{v.voters, now + VoterWait})
	}
	v.config, v.voters = config, slices.Clone(voters)
	v.RestoreSettledConfig(v.over)
}

// RestoreSettledConfig restores a value that SettledConfig returned, possibly before a restart.
func (v *Voters) RestoreSettledConfig(config uint64) {
	v.over = config
	if v.config <= config {
		v.earlier, v.unknownUntil = nil, 0
	}
}

// FormerSets returns the former sets that may still support a lease. complete is false for
// VoterWait after a snapshot skipped configurations.
func (v *Voters) FormerSets(now time.Duration) (sets [][]string, complete bool) {
	v.earlier = slices.DeleteFunc(v.earlier, func(f formerVoters) bool { return now >= f.end })
	for _, f := range v.earlier {
		sets = append(sets, f.voters)
	}
	return sets, now >= v.unknownUntil
}

// SettledConfig returns the latest configuration whose predecessors no longer support any lease.
// After a restart the process need not wait for these predecessors.
func (v *Voters) SettledConfig(now time.Duration) uint64 {
	if sets, complete := v.FormerSets(now); complete && len(sets) == 0 {
		v.over = max(v.over, v.config)
	}
	return v.over
}
