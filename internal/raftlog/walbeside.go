package raftlog

import (
	"errors"
	"os"
	"path/filepath"

	"github.com/hashicorp/raft"
	"github.com/hashicorp/raft-wal/metadb"
	"github.com/hashicorp/raft-wal/types"
)

// Beside provides a WALDisk's stores other than the segment files.
type Beside interface {
	// Vote opens the store of term and vote in the log's directory, after Prepare.
	Vote(path string) (VoteStore, error)
	// Meta returns the unopened store that lists the segments.
	Meta() types.MetaStore
	// Prepare creates the log's directory, makes its entries durable, and detects
	// damage that Meta would mistake for a new log.
	Prepare(path string) error
	// Snapshots opens the snapshot store under dir.
	Snapshots(dir string) (raft.SnapshotStore, error)
}

// osBeside implements Beside with the operating system's files.
type osBeside struct{}

func (osBeside) Meta() types.MetaStore { return &metadb.BoltMetaDB{} }

func (osBeside) Snapshots(dir string) (raft.SnapshotStore, error) { return openSnapshots(dir) }

// Prepare creates the directory durably: a log that vanished with its directory
// entry would look like a new node's. It checks the metadata file before bbolt
// maps it; without that file the library would remove all segments. It syncs
// the directory again, because the library does so only in the process that
// created a segment, which may have been killed first.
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
