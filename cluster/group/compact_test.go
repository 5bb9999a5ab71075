package group

import "testing"

const snapshotEntries, snapshotBytes = 8192, 64 << 20

func TestSnapshotIsDue(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		b          Backlog
		quiet, due bool
		last       bool // also on the node whose turn is last
	}{
		{b: Backlog{}, quiet: true},
		{b: Backlog{Entries: snapshotEntries - 1, Bytes: snapshotBytes - 1}},
		{b: Backlog{Entries: snapshotEntries, Bytes: 1}, due: true},
		{b: Backlog{Entries: 1, Bytes: snapshotBytes, Snapshot: 1 << 40}, due: true},
		{b: Backlog{Entries: 1, Bytes: snapshotBytes * 5 / 4}, due: true, last: true},
		{b: Backlog{Entries: 1, Bytes: 1, Work: backlogWorkMax - 1}},
		{b: Backlog{Entries: 1, Bytes: 1, Work: backlogWorkMax}, due: true},
		{b: Backlog{Entries: 1, Bytes: snapshotBytes / quietDivisor}, quiet: true, due: true, last: true},
	} {
		due := defaultLogLimits.snapshotDue(c.b, c.quiet, 0)
		last := defaultLogLimits.snapshotDue(c.b, c.quiet, snapshotTurns-1)
		if due != c.due || last != c.last {
			t.Errorf("%+v: due is %v, %v", c.b, due, last)
		}
	}
}

// TestEntriesKept: where entries have megabytes, the disk must not hold thousands of them, unless the snapshot is far larger.
func TestEntriesKept(t *testing.T) {
	for _, c := range []struct {
		backlog        Backlog
		want, ifNeeded uint64
	}{
		{Backlog{}, 4096, 4096},
		{Backlog{Entries: 8192, Bytes: 8192 << 10}, 4096, 1 << 19},
		{Backlog{Entries: 100, Bytes: 100 << 20}, 128, 512},
		{Backlog{Entries: 100, Bytes: 100 << 20, Snapshot: 10 << 30}, 1024, 10240},
	} {
		got := defaultLogLimits.entriesKept(c.backlog, false)
		needed := defaultLogLimits.entriesKept(c.backlog, true)
		if got != c.want || needed != c.ifNeeded {
			t.Errorf("%d or %d entries stay after %+v, want %d or %d", got, needed, c.backlog, c.want, c.ifNeeded)
		}
	}
}
