package lease

import (
	"time"

	"github.com/baton-cluster/baton/internal/wire"
)

const (
	// TDefault is the lease length unless the cluster's record sets another. It is long
	// enough that a busy CPU does not lose a lease. See also Patience.
	TDefault = wire.LeaseUSDefault * time.Microsecond
	// TMin and TMax bound T. TMax is a compile-time constant because a restarted server
	// that has no recorded bound waits for TMax (L3). A build with a lower TMax must
	// never take over promises made by a build with a higher TMax.
	TMin = wire.LeaseUSMin * time.Microsecond
	TMax = wire.LeaseUSMax * time.Microsecond

	// ρ = rhoNum/rhoDen bounds the relative rate of any two clocks. Time daemons slew a
	// clock by up to 500 ppm (the kernel's own loop) or 83,333 ppm (chrony's default
	// while it corrects an offset), so two clocks that slew in opposite directions
	// differ by 18 %. The only cost is a lease that is shorter by that fraction.
	rhoNum, rhoDen = 1, 5

	// Margin covers coarse clocks, which advance in steps of up to 4 ms, both at the
	// server that receives a renewal and at the worker that serves.
	Margin = 10 * time.Millisecond

	// RenewalsPerLease is how often a worker renews per T. The lease survives two lost
	// renewals.
	RenewalsPerLease = 4
	// SilenceLeases is how many times its Patience a worker goes on renewing
	// without a leader (L6). Leases survive shorter elections.
	SilenceLeases = 2
)

// Patience returns the unit of the waits that must outlast a stall or an election, for leases of length t. A lease below
// TDefault shortens only the failover of a worker whose death has other evidence. No wait of this kind is needed for safety.
func Patience(t time.Duration) time.Duration { return max(t, TDefault) }

// ShrinkForDrift returns the longest local duration in which d has certainly not yet elapsed on
// another process's clock.
func ShrinkForDrift(d time.Duration) time.Duration { return d * rhoDen / (rhoDen + rhoNum) }

// StretchForDrift returns the local duration after which d has certainly elapsed on another
// process's clock.
func StretchForDrift(d time.Duration) time.Duration {
	return (d*(rhoDen+rhoNum) + rhoDen - 1) / rhoDen
}

// VoterWait is how long a lease granted by a former set of voters can last, counted
// from when a process applies the change of voters (L4).
const VoterWait = TMax * (rhoDen + rhoNum) / rhoDen
