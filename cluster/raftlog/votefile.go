package raftlog

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
	"github.com/hashicorp/raft-wal/metadb"
	"go.etcd.io/bbolt"
)

const (
	voteFile = "vote.db"
	// voteLockTimeout bounds the wait for the file's lock; bbolt's default is to wait forever.
	voteLockTimeout = time.Second
)

// VoteStore is the file that holds Raft's term and vote, the voter's lease promises, and the log's mark. Each Set is
// atomic and synced.
type VoteStore interface {
	Get(key []byte) ([]byte, error)
	Set(key, value []byte) error
	Close() error
}

// OpenVoteStore opens the vote file in the log's directory. The file is created before the log's
// metadata, so a log without it is damaged: a node that had lost its vote could vote twice in a
// term.
func (osBeside) OpenVoteStore(path string) (VoteStore, error) {
	v := &boltVote{path: filepath.Join(path, voteFile), metadata: filepath.Join(path, metadb.FileName)}
	hasLog, err := fileExists(v.metadata)
	if err != nil {
		return nil, err
	}
	if info, err := os.Stat(v.path); hasLog && (err != nil || info.Size() == 0) {
		return nil, DamagedFileError(path, cmp.Or(err, errors.New(voteFile+" is empty")))
	}
	if err = checkBoltLength(v.path); err == nil {
		err = v.open(hasLog)
	}
	if err != nil {
		return nil, DamagedFileError(v.path, err)
	}
	return v, nil
}

// boltVote is an open vote file. Its methods must not be called concurrently.
type boltVote struct {
	*raftboltdb.BoltStore
	path, metadata string
	// readOnly is set until the first write, because raft-boltdb changes a file when it opens it for writing.
	readOnly bool
	opened   os.FileInfo
}

func (v *boltVote) open(readOnly bool) error {
	db, err := raftboltdb.New(raftboltdb.Options{Path: v.path, BoltOptions: &bbolt.Options{Timeout: voteLockTimeout, ReadOnly: readOnly}})
	if err != nil {
		return err
	}
	v.BoltStore, v.readOnly = db, readOnly
	if v.opened, err = os.Stat(v.path); err == nil {
		err = SyncDir(filepath.Dir(v.path))
	}
	if err != nil {
		return writeError{errors.Join(err, db.Close())}
	}
	return nil
}

// Set fails if the log's files are no longer at their paths. Writes to an open file succeed after it was deleted.
func (v *boltVote) Set(key, value []byte) error {
	if v.readOnly {
		if err := cmp.Or(v.checkPaths(), v.Close()); err != nil {
			return err
		}
		if err := v.open(false); err != nil {
			return err
		}
	}
	if err := v.BoltStore.Set(key, value); err != nil {
		return err
	}
	return v.checkPaths()
}

func (v *boltVote) checkPaths() error {
	if now, err := os.Stat(v.path); errors.Is(err, os.ErrNotExist) || err == nil && !os.SameFile(now, v.opened) {
		return removedError(v.path)
	}
	if _, err := os.Stat(v.metadata); errors.Is(err, os.ErrNotExist) {
		if segments, _ := filepath.Glob(filepath.Join(filepath.Dir(v.path), segmentPattern)); len(segments) > 0 {
			return removedError(v.metadata)
		}
	}
	return nil
}

// errRemoved is the error for a file that was deleted or replaced while the node ran.
var errRemoved = errors.New("was deleted or replaced while the node ran")

func removedError(path string) error { return fmt.Errorf("%s %w", path, errRemoved) }
