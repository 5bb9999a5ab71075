package raftlog

import (
	"errors"
	"os"
	"path/filepath"

	"github.com/hashicorp/raft"
	"github.com/hashicorp/raft-wal/metadb"
	"github.com/hashicorp/raft-wal/types"
)

// Beside opens the stores that a WALDisk keeps beside its segment files: vote, metadata and
// snapshots.
type Beside interface {
	// OpenVoteStore opens the store of term and vote in the log's directory, after PrepareDir.
	OpenVoteStore(path string) (VoteStore, error)
	// NewMetaStore returns the unopened store that lists the segments.
	NewMetaStore() types.MetaStore
	// PrepareDir creates the log's directory, makes its entries durable, and detects
	// damage that NewMetaStore would mistake for a new log.
	PrepareDir(path string) error
	// OpenSnapshots opens the snapshot store under dir.
	OpenSnapshots(dir string) (raft.SnapshotStore, error)
}

// osBeside implements Beside with the operating system's files.
type osBeside struct{}

func (osBeside) NewMetaStore() types.MetaStore { return &metadb.BoltMetaDB{} }

func (osBeside) OpenSnapshots(dir string) (raft.SnapshotStore, error) { return OpenSnapshots(dir) }

// PrepareDir creates the directory durably: a log that vanished with its directory
// entry would look like a new node's. It checks the metadata file before bbolt
// maps it; without that file the library would remove all segments. It syncs
// the directory again, because the library does so only in the process that
// created a segment, which may have been killed first.
func (osBeside) PrepareDir(path string) error {
	there, err := fileExists(path)
	if err != nil {
		return err
	}
	if !there {
		if had, _ := fileExists(filepath.Join(filepath.Dir(path), SnapshotDir)); had { // it is created after the log's directory
			return DamagedFileError(filepath.Dir(path), "the directory of its log is missing")
		}
		if err := os.MkdirAll(path, 0o700); err != nil {
			return err
		}
		return SyncDir(filepath.Dir(path))
	}
	meta := filepath.Join(path, metadb.FileName)
	if there, err = fileExists(meta); err != nil {
		return DamagedFileError(path, err)
	}
	if info, serr := os.Stat(meta); serr == nil && info.Size() == 0 { // bbolt would fill it
		err = errors.New("its metadata, " + metadb.FileName + ", are empty")
	} else if there {
		err = checkBoltLength(meta)
	} else if segments, gerr := filepath.Glob(filepath.Join(path, segmentPattern)); gerr != nil || len(segments) > 0 {
		err = errors.Join(gerr, errors.New("its metadata, "+metadb.FileName+", are gone"))
	}
	if err != nil {
		return DamagedFileError(path, err)
	}
	return SyncDir(path)
}
