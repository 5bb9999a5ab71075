package checker

import (
	"testing"
	"time"
)

func sequenceOf(numbers ...uint64) (s Sequence) {
	for _, n := range numbers {
		s.Add(n)
	}
	return s
}

// echoHistory returns the correct history of a stream that echoes three messages.
func echoHistory() StreamHistory {
	return StreamHistory{
		Name:    "echo",
		Client:  StreamClient{Accepted: true, Sent: 3, Received: sequenceOf(1, 2, 3), End: StreamDone},
		Account: &StreamAccount{Opens: 1, Ends: 1, Closes: 1, Taken: sequenceOf(1, 2, 3), Due: 3, Reason: StreamDone, Sent: 3},
	}
}

// cutShort makes the history one of a stream that has closed after two messages, of which the client has got one echo.
func cutShort(h *StreamHistory, reason string) {
	h.Client.Received = sequenceOf(1)
	h.Client.End = reason
	h.Account = &StreamAccount{Opens: 1, Closes: 1, Taken: sequenceOf(1, 2), Due: 2, Reason: reason, Sent: 2}
}

func TestCheckStream(t *testing.T) {
	type counts struct{ lost, duplicated, contradictions int }
	var clean counts
	lost, duplicated, contradiction := counts{lost: 1}, counts{duplicated: 1}, counts{contradictions: 1}
	for name, c := range map[string]struct {
		want   counts
		change func(*StreamHistory)
	}{
		"correct":                {clean, func(*StreamHistory) {}},
		"a hole on the way up":   {lost, func(h *StreamHistory) { h.Account.Taken = sequenceOf(1, 3) }},
		"a hole on the way down": {lost, func(h *StreamHistory) { h.Client.Received = sequenceOf(2, 3) }},
		"a double on the way up": {duplicated, func(h *StreamHistory) { h.Account.Taken = sequenceOf(1, 2, 2, 3) }},
		"doubles on the way down": {counts{duplicated: 2}, func(h *StreamHistory) {
			h.Client.Received = sequenceOf(1, 2, 1, 2, 3)
		}},
		"a double that is echoed": {counts{duplicated: 2}, func(h *StreamHistory) {
			h.Account.Taken, h.Client.Received = sequenceOf(1, 2, 2, 3), sequenceOf(1, 2, 2, 3)
			h.Account.Due, h.Account.Sent = 4, 4
		}},
		"disorder on the way up":   {contradiction, func(h *StreamHistory) { h.Account.Taken = sequenceOf(1, 3, 2) }},
		"disorder on the way down": {contradiction, func(h *StreamHistory) { h.Client.Received = sequenceOf(2, 1, 3) }},
		"a message without number": {contradiction, func(h *StreamHistory) { h.Client.Received = sequenceOf(0, 1, 2, 3) }},
		"a double without an account": {duplicated, func(h *StreamHistory) {
			h.Client.Received = sequenceOf(1, 1)
			h.Account = nil
		}},
		"a clean end before the last answer": {lost, func(h *StreamHistory) { h.Client.Received = sequenceOf(1, 2) }},
		"an end before the last message":     {lost, func(h *StreamHistory) { h.Client.Sent = 4 }},
		"a message that was never sent":      {contradiction, func(h *StreamHistory) { h.Client.Sent = 2 }},
		"an answer that was never committed": {contradiction, func(h *StreamHistory) { h.Client.Received.Add(4) }},
		"a wrong count of sent messages":     {contradiction, func(h *StreamHistory) { h.Account.Due = 4 }},
		"no open":                            {lost, func(h *StreamHistory) { h.Account = &StreamAccount{} }},
		"no close":                           {lost, func(h *StreamHistory) { h.Account.Closes = 0 }},
		"two closes":                         {duplicated, func(h *StreamHistory) { h.Account.Closes = 2 }},
		"two ends":                           {duplicated, func(h *StreamHistory) { h.Account.Ends = 2 }},
		"two streams for one open":           {duplicated, func(h *StreamHistory) { h.Account.Opens, h.Account.Closes = 2, 2 }},
		"a failure that looks clean":         {contradiction, func(h *StreamHistory) { h.Account.Reason = StreamFailed }},
		"an error before the last answer":    {lost, func(h *StreamHistory) { cutShort(h, StreamFailed) }},
		"a close that drops a message": {lost, func(h *StreamHistory) {
			cutShort(h, StreamCancelled)
			h.Client.Closed = true
		}},
		"lost without an absence": {lost, func(h *StreamHistory) { cutShort(h, StreamLost) }},
		"lost only for a client that was there": {lost, func(h *StreamHistory) {
			h.Client.End = StreamLost
		}},
		"too slow for a stream that had closed": {clean, func(h *StreamHistory) {
			h.Client.Received, h.Client.End = sequenceOf(1), StreamTooSlow
		}},
		"too slow, with a hole before": {lost, func(h *StreamHistory) {
			h.Client.Received, h.Client.End = sequenceOf(2), StreamTooSlow
		}},
		"too slow for a stream without answers": {contradiction, func(h *StreamHistory) {
			h.Client.Received, h.Client.End = nil, StreamTooSlow
			h.Account.Due, h.Account.Sent = 0, 0
		}},
		"lost after an absence": {clean, func(h *StreamHistory) {
			cutShort(h, StreamLost)
			h.Client.Away = time.Minute
		}},
		"lost after a restore": {clean, func(h *StreamHistory) {
			cutShort(h, StreamLost)
			h.Client.Received = sequenceOf(1, 2, 3)
			h.Restored = true
		}},
		"a task that was cut short": {clean, func(h *StreamHistory) {
			cutShort(h, StreamCancelled)
			h.Account.FromTask, h.Account.Due = true, 9
		}},
		"a task that was cut short, with a clean end": {contradiction, func(h *StreamHistory) {
			h.Account.FromTask, h.Account.Due = true, 9
		}},
	} {
		h := echoHistory()
		c.change(&h)
		var f Findings
		f.CheckStream(h)
		if got := (counts{f.Lost, f.Duplicated, f.Contradictions}); got != c.want {
			t.Errorf("%s: got %+v, want %+v: %q", name, got, c.want, f.Violations)
		}
	}
}
