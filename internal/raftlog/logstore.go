package raftlog

import (
	"errors"
	"io"
	"os"
	"path/filepath"

	"github.com/hashicorp/raft"

	"github.com/baton-cluster/baton/internal/wire"
)

// Kind names what keeps raft's log.
type Kind string

const (
	// KindAuto is what the data directory already holds; a new one gets
	// KindWAL.
	KindAuto Kind = ""
	// KindWAL is segment files: see WALDisk.
	KindWAL Kind = "wal"
	// KindBolt is one bbolt file: see BoltDisk.
	KindBolt Kind = "bolt"
)

// Valid reports whether s names a log store.
func (s Kind) Valid() bool {
	return s == KindAuto || s == KindWAL || s == KindBolt
}

// FileDisk opens what a data directory holds, and makes what Kind says in a new
// one. It never changes one kind into the other: a node that is to have the
// other kind gets a new data directory, and with it a new id.
type FileDisk struct{ Kind Kind }

// Open implements Disk. Errors besides those of the two kinds: BAD_REQUEST if the
// directory holds another kind than Kind, INTERNAL if it holds both.
func (d FileDisk) Open(dir string) (raft.LogStore, raft.StableStore, raft.SnapshotStore, io.Closer, error) {
	held, err := heldLogStore(dir)
	if err != nil {
		return nil, nil, nil, nil, err
	}
	want := d.Kind
	switch {
	case !want.Valid():
		return nil, nil, nil, nil, wire.Errorf(wire.Code_BAD_REQUEST, "log store %q: want wal or bolt", string(want))
	case want == KindAuto && held == KindAuto:
		want = KindWAL
	case want == KindAuto:
		want = held
	case held != KindAuto && held != want:
		return nil, nil, nil, nil, wire.Errorf(wire.Code_BAD_REQUEST,
			"the log in %s is of the kind %s, not %s: start the node with log store %s or with none named; "+
				"to change the kind, remove this node's data directory: it then joins as a new node", dir, held, want, held)
	}
	if want == KindBolt {
		return BoltDisk{}.Open(dir)
	}
	return WALDisk{}.Open(dir)
}

// heldLogStore returns the kind of log in dir; KindAuto for none.
func heldLogStore(dir string) (Kind, error) {
	bolt, err := exists(filepath.Join(dir, logFile))
	if err != nil {
		return "", err
	}
	wal, err := exists(filepath.Join(dir, walDir))
	switch {
	case err != nil:
		return "", err
	case bolt && wal:
		return "", Damaged(dir, errors.New("there are two logs, "+logFile+" and "+walDir))
	case bolt:
		return KindBolt, nil
	case wal:
		return KindWAL, nil
	}
	return KindAuto, nil
}

func exists(path string) (bool, error) {
	_, err := os.Stat(path)
	if err == nil {
		return true, nil
	}
	if errors.Is(err, os.ErrNotExist) {
		return false, nil
	}
	return false, wire.Errorf(wire.Code_UNAVAILABLE, "the data directory cannot be read: %v", err)
}

// BridgeGap empties a log that ends before the newest snapshot, if its store
// takes no gap: the next entry follows the snapshot. Raft does that when it
// installs one; this is for a crash between the two.
func BridgeGap(logs raft.LogStore, snapshot uint64) error {
	if m, ok := logs.(raft.MonotonicLogStore); !ok || !m.IsMonotonic() {
		return nil
	}
	first, err := logs.FirstIndex()
	if err != nil {
		return err
	}
	last, err := logs.LastIndex()
	if err != nil || last == 0 || last >= snapshot {
		return err
	}
	return logs.DeleteRange(first, last)
}
