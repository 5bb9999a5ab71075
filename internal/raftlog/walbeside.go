package raftlog

import (
	"errors"
	"os"
	"path/filepath"

	"github.com/hashicorp/raft"
	"github.com/hashicorp/raft-wal/metadb"
	"github.com/hashicorp/raft-wal/types"
)

// Beside is what a WALDisk keeps beside its segments.
type Beside interface {
	// Vote opens the store of term and vote in the log's directory, after Prepare.
	Vote(path string) (VoteStore, error)
	// Meta is where the segments are listed, not opened yet.
	Meta() types.MetaStore
	// Prepare makes the log's directory and the names in it durable, and finds what
	// Meta would take for a new log.
	Prepare(path string) error
	// Snapshots opens those under dir.
	Snapshots(dir string) (raft.SnapshotStore, error)
}

// osBeside is on the operating system's files.
type osBeside struct{}

func (osBeside) Meta() types.MetaStore { return &metadb.BoltMetaDB{} }

func (osBeside) Snapshots(dir string) (raft.SnapshotStore, error) { return openSnapshots(dir) }

// Prepare makes the directory durably: a log that vanished with its entry in
// the parent would look like that of a new node. It checks the metadata file
// before bbolt maps it; without that file the library would remove all
// segments. The names of segments are synced again, because the library does so
// only in the process that made them, which may have been killed before.
func (osBeside) Prepare(path string) error {
	there, err := exists(path)
	if err != nil {
		return err
	}
	if !there {
		if err := os.MkdirAll(path, 0o700); err != nil {
			return err
		}
		return SyncDir(filepath.Dir(path))
	}
	meta := filepath.Join(path, metadb.FileName)
	if there, err = exists(meta); err != nil {
		return Damaged(path, err)
	}
	if there {
		err = checkBoltLength(meta)
	} else if segments, gerr := filepath.Glob(filepath.Join(path, "*.wal")); gerr != nil || len(segments) > 0 {
		err = errors.Join(gerr, errors.New("its metadata, "+metadb.FileName+", are gone"))
	}
	if err != nil {
		return Damaged(path, err)
	}
	return SyncDir(path)
}
