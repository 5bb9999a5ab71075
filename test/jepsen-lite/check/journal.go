package check

import (
	"crypto/sha256"
	"fmt"
	"strings"

	"github.com/baton-cluster/baton/test/jepsen-lite/history"
)

// Summary describes a journal, which is a list of ids that only grows.
type Summary struct {
	Count int `json:"count"`
	// Digest is the first 8 bytes, in hexadecimal, of the SHA-256 of the ids joined by commas.
	Digest string `json:"digest"`
}

// Summarize returns the Summary of a list of ids.
func Summarize(ids []string) Summary {
	sum := sha256.Sum256([]byte(strings.Join(ids, ",")))
	return Summary{len(ids), fmt.Sprintf("%x", sum[:8])}
}

// JournalOp is a call that appends ID to a journal, or a read if ID is empty.
type JournalOp struct {
	ID      string
	Outcome history.Outcome
	Reply   Summary // only if the outcome is OK
}

// Journal checks the operations on a journal against its final ids. Each acknowledged id must be at the
// position in its reply, no id may be there twice or from a failed call, and each reply must describe a
// prefix of the final list.
func Journal(session string, ops []JournalOp, final []string) []Violation {
	var out []Violation
	complain := func(check, format string, args ...any) {
		out = append(out, Violation{Check: check, Session: session, Detail: fmt.Sprintf(format, args...)})
	}
	outcomes := map[string]history.Outcome{}
	for _, op := range ops {
		outcomes[op.ID] = op.Outcome
		switch n := op.Reply.Count; {
		case op.Outcome != history.OK:
		case op.ID != "" && (n < 1 || n > len(final) || final[n-1] != op.ID):
			complain("lost", "id %s was acknowledged as number %d, and is not there", op.ID, n)
		case n < 0 || n > len(final) || op.Reply != Summarize(final[:n]):
			complain("wrong state", "a handler saw %d ids with the digest %q, which the journal never had", n, op.Reply.Digest)
		}
	}
	seen := map[string]bool{}
	for _, id := range final {
		switch {
		case seen[id]:
			complain("duplicated", "id %s is in the journal twice", id)
		case outcomes[id] == "":
			complain("invented", "id %s was never sent", id)
		case outcomes[id] == history.Fail:
			complain("rollback", "id %s is in the journal, but its call has failed", id)
		}
		seen[id] = true
	}
	return ordered(out)
}

// Added is the push of a call that has appended ID as the journal's id number Count, from 1.
type Added struct {
	ID    string `json:"id"`
	Count int    `json:"count"`
}

// Event is a server-sent event of a journal: a push, or a gap of Missed pushes. Added is zero for a
// gap, and for the push that announces another attempt of a task.
type Event struct {
	ID     uint64
	Gap    bool
	Missed uint64
	Added  Added
}

// Events checks that a reader got one push for each id of a journal, in order, except for the pushes
// that a gap has reported. It returns at most one violation.
func Events(session string, events []Event, final []string) []Violation {
	complain := func(check, format string, args ...any) []Violation {
		return []Violation{{Check: check, Session: session, Detail: fmt.Sprintf(format, args...)}}
	}
	var last uint64
	count, missed := 0, 0 // the Count of the last Added, and the pushes reported as missed since
	for _, e := range events {
		want := last + 1
		if e.Gap {
			want = last + e.Missed
			missed += int(e.Missed)
		}
		switch n := e.Added.Count; {
		case e.ID <= last:
			return complain("duplicated", "event %d follows event %d", e.ID, last)
		case e.ID != want:
			return complain("gap", "event %d follows event %d, with %d pushes reported as missed", e.ID, last, e.Missed)
		case e.Added == Added{}:
		case n < 1 || n > len(final) || final[n-1] != e.Added.ID:
			return complain("invented", "event %d has %+v, which is not in the journal", e.ID, e.Added)
		case n <= count || n > count+missed+1:
			return complain("order", "event %d has id number %d, after number %d", e.ID, n, count)
		default:
			count, missed = n, 0
		}
		last = e.ID
	}
	if count+missed < len(final) {
		return complain("lost", "the events end at id number %d of %d", count, len(final))
	}
	return nil
}
