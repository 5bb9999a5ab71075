package checker

import (
	"fmt"
	"strings"
	"time"
)

// Reasons for which a stream closes, as its close hook gets them.
const (
	StreamDone      = "done"
	StreamFailed    = "failed"
	StreamCancelled = "cancelled"
	StreamLost      = "lost"
	StreamTooSlow   = "too_slow"
)

// absenceMin is the shortest absence of a client that may end its stream. An owner waits for a minute, but its clock may
// run a fifth faster than the client's.
const absenceMin = 50 * time.Second

// StreamHistory is the input of CheckStream. Each side of the stream numbers its messages from 1.
type StreamHistory struct {
	Name   string
	Client StreamClient
	// Account is read from the session after the stream has closed. If it is nil, only the client's side is checked.
	Account *StreamAccount
	// Restored is set if the session has gone back to an older state since the stream was opened.
	Restored bool
}

// StreamClient is what the client of a stream has done and observed.
type StreamClient struct {
	Accepted bool   // the open has succeeded
	Sent     uint64 // the sends that have succeeded
	Closed   bool   // the client has closed the stream, and the close has succeeded
	Received Sequence
	// End is the reason that the client got after the last message. It is empty if the client has left before.
	End string
	// Away is at least the longest time for which the client was not attached while the stream was open.
	Away time.Duration
	// Vanished is set if the client has left, and does not know that the session has learned of it.
	Vanished bool
}

// StreamAccount is what the hooks of a stream have recorded in the session's state.
type StreamAccount struct {
	Opens, Ends, Closes int // the runs of these hooks that have taken effect
	Taken               Sequence
	// Due is the number of messages for the client by the application's own count.
	Due uint64
	// FromTask is set if a task sends them. Fewer are then sent if the stream does not end cleanly.
	FromTask bool
	// Reason and Sent are what the close hook got.
	Reason string
	Sent   uint64
}

// CheckStream verifies that the messages of a stream have arrived once and in order in both directions, and that the
// stream has closed once, for a valid reason. A hole counts as Lost, and a double as Duplicated.
func (f *Findings) CheckStream(h StreamHistory) {
	f.checkSequence(h.Name, "the client", h.Client.Received)
	if h.Account == nil {
		f.checkLoss(h, h.Client.End)
		return
	}
	f.checkSequence(h.Name, "the session", h.Account.Taken)
	f.checkHooks(h)
	if h.Account.Closes == 0 {
		return
	}
	f.checkLoss(h, h.Account.Reason)
	f.checkSent(h)
	if !h.Restored {
		f.checkInput(h)
		f.checkOutput(h)
	}
}

// checkSequence checks that a receiver has got the numbers 1, 2, 3 and so on.
func (f *Findings) checkSequence(stream, receiver string, s Sequence) {
	if len(s) == 0 || len(s) == 1 && s[0].First == 1 {
		return
	}
	seen := map[uint64]bool{}
	var doubles, overtaken int
	var highest uint64
	for _, r := range s {
		for n := r.First; n <= r.Last; n++ {
			switch {
			case seen[n]:
				doubles++
			case n < highest || n == 0:
				overtaken++
			}
			seen[n] = true
			highest = max(highest, n)
		}
	}
	delete(seen, 0)
	holes := int(highest) - len(seen)
	f.AddViolations(&f.Lost, holes, "stream %s: %s has missed %d messages: %v", stream, receiver, holes, s)
	f.AddViolations(&f.Duplicated, doubles, "stream %s: %s has got %d messages again: %v", stream, receiver, doubles, s)
	f.AddViolations(&f.Contradictions, overtaken, "stream %s: %s has got %d messages out of order: %v", stream, receiver, overtaken, s)
}

// checkHooks checks that an accepted stream has opened once, and that it has closed once.
func (f *Findings) checkHooks(h StreamHistory) {
	a := h.Account
	if h.Client.Accepted && a.Opens == 0 && !h.Restored {
		f.AddViolations(&f.Lost, 1, "stream %s: it was accepted, but its open hook has had no effect", h.Name)
	}
	f.AddViolations(&f.Duplicated, a.Opens-1, "stream %s: its open hook has taken effect %d times", h.Name, a.Opens)
	f.AddViolations(&f.Duplicated, a.Ends-1, "stream %s: its end hook has taken effect %d times", h.Name, a.Ends)
	f.AddViolations(&f.Lost, a.Opens-a.Closes, "stream %s: its close hook has had no effect", h.Name)
	f.AddViolations(&f.Duplicated, a.Closes-a.Opens, "stream %s: %d closes follow %d opens", h.Name, a.Closes, a.Opens)
}

// checkLoss checks that a stream that has ended as lost had a cause for it.
func (f *Findings) checkLoss(h StreamHistory, reason string) {
	c := h.Client
	if reason == StreamLost && c.Accepted && !c.Vanished && c.Away < absenceMin && !h.Restored {
		f.AddViolations(&f.Lost, 1, "stream %s: it has ended as lost, but its client was away for at most %v", h.Name, c.Away)
	}
}

// checkSent compares the count that the close hook got with the application's own.
func (f *Findings) checkSent(h StreamHistory) {
	a := h.Account
	mayBeFewer := a.FromTask && a.Reason != StreamDone
	if a.Sent > a.Due || a.Sent < a.Due && !mayBeFewer {
		f.AddViolations(&f.Contradictions, 1, "stream %s: it has closed as %s with %d messages sent of %d", h.Name, a.Reason, a.Sent, a.Due)
	}
}

// checkInput compares the end of the client's messages with those that the session has taken.
func (f *Findings) checkInput(h StreamHistory) {
	c, a := h.Client, h.Account
	taken := a.Taken.Max()
	if taken > c.Sent {
		f.AddViolations(&f.Contradictions, 1, "stream %s: message %d was taken, but only %d were sent", h.Name, taken, c.Sent)
	}
	complete := a.Ends > 0 || c.Closed && a.Reason == StreamCancelled
	if complete && taken < c.Sent {
		f.AddViolations(&f.Lost, int(c.Sent-taken), "stream %s: the client's %d messages have ended after %d", h.Name, c.Sent, taken)
	}
}

// checkOutput compares the end of the session's messages with those that the client has received.
func (f *Findings) checkOutput(h StreamHistory) {
	c, a := h.Client, h.Account
	received := c.Received.Max()
	if received > a.Sent {
		f.AddViolations(&f.Contradictions, 1, "stream %s: message %d was received, but only %d were sent", h.Name, received, a.Sent)
	}
	// A client that was away for too long has missed the rest of a stream that closed meanwhile, and its reason.
	if c.End == StreamLost && a.Reason != StreamLost {
		f.checkLoss(h, c.End)
		return
	}
	// The owner deletes the unread messages of a closed stream too, if it lacks space. The close hook keeps its reason then.
	if c.End == StreamTooSlow && a.Sent > 0 {
		return
	}
	if c.End != "" && c.End != a.Reason {
		f.AddViolations(&f.Contradictions, 1, "stream %s: it has closed as %s, but its client got %s", h.Name, a.Reason, c.End)
	}
	complete := c.End == StreamDone || c.End == StreamFailed
	// After a double, the numbers are behind the count of sent messages, although none is missing.
	if received = max(received, c.Received.count()); complete && received < a.Sent {
		f.AddViolations(&f.Lost, int(a.Sent-received), "stream %s: %s came after %d messages of %d", h.Name, c.End, received, a.Sent)
	}
}

// Sequence holds the numbers of messages in the order of their arrival. Consecutive numbers share a Run, so a correct
// sequence of any length fits into a session's state.
type Sequence []Run

// Run is the numbers from First to Last.
type Run struct{ First, Last uint64 }

// Add appends a number.
func (s *Sequence) Add(n uint64) {
	if last := len(*s) - 1; last >= 0 && (*s)[last].Last+1 == n {
		(*s)[last].Last = n
		return
	}
	*s = append(*s, Run{n, n})
}

// Max returns the highest number, or 0 if there is none.
func (s Sequence) Max() (highest uint64) {
	for _, r := range s {
		highest = max(highest, r.Last)
	}
	return highest
}

// count returns how many numbers were added.
func (s Sequence) count() (n uint64) {
	for _, r := range s {
		n += r.Last - r.First + 1
	}
	return n
}

// String returns the first runs, as in "1-7, 7-9".
func (s Sequence) String() string {
	const runsMax = 8
	var runs []string
	for _, r := range s[:min(len(s), runsMax)] {
		runs = append(runs, fmt.Sprintf("%d-%d", r.First, r.Last))
	}
	if len(s) > runsMax {
		runs = append(runs, "…")
	}
	return strings.Join(runs, ", ")
}
