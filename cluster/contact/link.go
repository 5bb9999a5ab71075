package contact

import (
	"math/bits"
	"time"
)

// link is the history of this server's pings to one other server. Bit n of each field stands for the ping of n rounds
// ago. The counts leave out the current round, which is bit 0.
type link struct {
	sent, answered, prompt uint32
	// slowDisk marks the responses that were late only because of the other server's disk.
	slowDisk uint32
}

// aged returns l as it is one round later.
func (l link) aged() link { return link{l.sent << 1, l.answered << 1, l.prompt << 1, l.slowDisk << 1} }

// withResponse returns l with the response to the ping of age rounds ago. spare is how much later the response could
// have come and still be prompt, and diskWait how much of that the other server's disk takes.
func (l link) withResponse(age int, spare, diskWait time.Duration) link {
	ping := uint32(1) << age
	if 0 <= spare && spare < diskWait {
		l.slowDisk |= ping
	}
	l.answered |= ping
	if diskWait <= spare {
		// A busy server may take several rounds and still be prompt. The later pings are then not overdue either.
		l.prompt |= l.sent & (ping<<1 - 1)
	} else {
		l.prompt &^= ping
	}
	return l
}

// network returns l without regard to the other server's disk. A slow disk makes a bad leader, but no bad follower.
func (l link) network() link {
	l.prompt |= l.slowDisk
	return l
}

// since returns l without the pings that are older than the given number of rounds.
func (l link) since(rounds int) link {
	kept := lastRounds(rounds)
	return link{l.sent & kept, l.answered & kept, l.prompt & kept, l.slowDisk & kept}
}

// lateIn counts the pings of the last rounds that have had a late response, or none.
func (l link) lateIn(rounds int) int {
	return bits.OnesCount32(l.sent &^ l.prompt & lastRounds(rounds))
}

func (l link) promptIn(rounds int) int { return bits.OnesCount32(l.prompt & lastRounds(rounds)) }

func (l link) answeredIn(rounds int) int { return bits.OnesCount32(l.answered & lastRounds(rounds)) }

func lastRounds(n int) uint32 { return (uint32(1)<<n - 1) << 1 }

// isStillLate reports whether the network has made n pings late, one of them within the given rounds.
func (l link) isStillLate(n, within int) bool {
	return l.network().lateIn(historyRounds) >= n && l.network().lateIn(within) > 0
}

// isOftenLate reports whether n pings have been late. Fewer than n pings that still wait count as one, because the other
// server may only stall, which its responses will tell.
func (l link) isOftenLate(n int) bool {
	waiting := bits.TrailingZeros32(^(l.sent &^ l.answered &^ l.prompt) >> 1)
	return l.lateIn(n) == n || l.lateIn(historyRounds)-max(waiting-1, 0) >= n
}

// isPrompterThan reports whether l is so much better than other that chance is no likely reason. If all links lose
// packets, each connection stalls now and then, for seconds. So a link that is often late itself is only better than one
// that has been silent for the whole history.
func (l link) isPrompterThan(other link) bool {
	const (
		streak = 3 // rounds
		factor = 8
	)
	if other.lateIn(historyRounds) == historyRounds && other.answeredIn(historyRounds) == 0 {
		return l.answeredIn(streak) > 0
	}
	const half = historyRounds / 2 // before it, l may have had a fault that is over
	isAlwaysBetter := l.lateIn(half) == 0 && other.lateIn(half) == half
	return l.promptIn(streak) == streak && (isAlwaysBetter || factor*l.lateIn(historyRounds) <= other.lateIn(historyRounds))
}
