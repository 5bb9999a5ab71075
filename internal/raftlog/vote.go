package raftlog

import (
	"errors"
	"io"
	"os"
	"path/filepath"
	"time"

	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
	"github.com/hashicorp/raft-wal/metadb"
	"go.etcd.io/bbolt"
)

const (
	voteFile = "vote.db"
	// voteLockTimeout bounds the wait for the file's lock; bbolt's default is to wait forever.
	voteLockTimeout = time.Second
)

// VoteStore holds Raft's term and vote, and the voter's lease promises. Each write is synced.
type VoteStore interface {
	raft.StableStore
	io.Closer
}

// OpenVoteStore opens the vote file in the log's directory. The file is created before the log's
// metadata, so a log without it is damaged: a node that had lost its vote could vote twice in a
// term.
func (osBeside) OpenVoteStore(path string) (VoteStore, error) {
	file := filepath.Join(path, voteFile)
	hasLog, err := fileExists(filepath.Join(path, metadb.FileName))
	if err != nil {
		return nil, err
	}
	if info, err := os.Stat(file); hasLog && (err != nil || info.Size() == 0) {
		return nil, DamagedLogError(path, errors.Join(err, errors.New(voteFile+" is missing or empty")))
	}
	if err := checkBoltLength(file); err != nil {
		return nil, DamagedLogError(file, err)
	}
	db, err := raftboltdb.New(raftboltdb.Options{Path: file, BoltOptions: &bbolt.Options{Timeout: voteLockTimeout}})
	if err != nil {
		return nil, DamagedLogError(file, err)
	}
	if err := SyncDir(path); err != nil {
		return nil, errors.Join(err, db.Close())
	}
	return db, nil
}
