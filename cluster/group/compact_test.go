package group

import "testing"

const snapshotEntries, snapshotBytes = 8192, 64 << 20

func TestSnapshotIsDueForHalfAsMuchLogAsState(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		b    Backlog
		due  bool
		last bool // also on the node whose turn is last
	}{
		{Backlog{}, false, false},
		{Backlog{Entries: snapshotEntries - 1, Bytes: snapshotBytes - 1}, false, false},
		{Backlog{Entries: snapshotEntries, Bytes: 1}, true, true},
		{Backlog{Entries: 1, Bytes: snapshotBytes}, true, true},
		{Backlog{Entries: 10 * snapshotEntries, Bytes: 1 << 20, Snapshot: 2<<20 + 2}, false, false},
		{Backlog{Entries: 10 * snapshotEntries, Bytes: 1 << 20, Snapshot: 2 << 20}, true, false},
		{Backlog{Entries: 10 * snapshotEntries, Bytes: 5 << 18, Snapshot: 2 << 20}, true, true},
		{Backlog{Entries: 100, Bytes: snapshotBytes, Snapshot: 4 * snapshotBytes}, false, false},
	} {
		if due, last := defaultLogLimits.snapshotDue(c.b, 0), defaultLogLimits.snapshotDue(c.b, snapshotTurns-1); due != c.due || last != c.last {
			t.Errorf("%+v: due is %v, %v", c.b, due, last)
		}
	}
}

// TestLargeEntriesDoNotStay: where entries have megabytes, the disk must not hold thousands of
// them.
func TestLargeEntriesDoNotStay(t *testing.T) {
	for _, c := range []struct {
		backlog Backlog
		want    uint64
	}{
		{Backlog{}, 4096},
		{Backlog{Entries: 8192, Bytes: 8192 << 10}, 4096},
		{Backlog{Entries: 100, Bytes: 100 << 20}, 256},
		{Backlog{Entries: 100, Bytes: 100 << 20, Snapshot: 1 << 30}, 512},
	} {
		if got := defaultLogLimits.entriesKept(c.backlog); got != c.want {
			t.Errorf("%d entries stay after %+v, want %d", got, c.backlog, c.want)
		}
	}
}
