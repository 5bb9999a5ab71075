package contact

import "math/bits"

// link is the history of this server's pings to one other server. Bit n of each field stands for the ping of n rounds
// ago. The counts leave out the current round, which is bit 0.
type link struct {
	sent, answered, prompt uint32
}

// aged returns l as it is one round later.
func (l link) aged() link { return link{l.sent << 1, l.answered << 1, l.prompt << 1} }

// withResponse returns l with the response to the ping of age rounds ago.
func (l link) withResponse(age int, isPrompt bool) link {
	ping := uint32(1) << age
	l.answered |= ping
	if isPrompt {
		// A busy server may take several rounds and still be prompt. The later pings are then not overdue either.
		l.prompt |= l.sent & (ping<<1 - 1)
	} else {
		l.prompt &^= ping
	}
	return l
}

// since returns l without the pings that are older than the given number of rounds.
func (l link) since(rounds int) link {
	kept := lastRounds(rounds)
	return link{l.sent & kept, l.answered & kept, l.prompt & kept}
}

// lateIn counts the pings of the last rounds that have had a late response, or none.
func (l link) lateIn(rounds int) int {
	return bits.OnesCount32(l.sent &^ l.prompt & lastRounds(rounds))
}

func (l link) promptIn(rounds int) int { return bits.OnesCount32(l.prompt & lastRounds(rounds)) }

func (l link) answeredIn(rounds int) int { return bits.OnesCount32(l.answered & lastRounds(rounds)) }

func lastRounds(n int) uint32 { return (uint32(1)<<n - 1) << 1 }

// isOftenLate reports whether n pings have been late. Fewer than n pings that still wait count as one, because the other
// server may only stall, which its responses will tell.
func (l link) isOftenLate(n int) bool {
	waiting := bits.TrailingZeros32(^(l.sent &^ l.answered &^ l.prompt) >> 1)
	return l.lateIn(n) == n || l.lateIn(historyRounds)-max(waiting-1, 0) >= n
}

// isPrompterThan reports whether l is so much better than other that chance is no likely reason.
func (l link) isPrompterThan(other link) bool {
	const (
		streak = 4 // rounds
		factor = 8
	)
	isAlwaysLate := other.lateIn(streak) == streak
	if isAlwaysLate && other.answeredIn(streak) == 0 && l.answeredIn(streak) >= streak/2 {
		return true
	}
	// A server pings the other voters only after a late ping, so their streak is one round shorter.
	return l.promptIn(streak-1) == streak-1 && (isAlwaysLate || factor*l.lateIn(historyRounds) <= other.lateIn(historyRounds))
}
