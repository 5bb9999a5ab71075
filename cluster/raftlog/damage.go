package raftlog

import (
	"errors"
	"fmt"
	"slices"
	"syscall"

	bolterrors "go.etcd.io/bbolt/errors"

	"github.com/baton-cluster/baton/internal/wire"
)

// ErrDamaged is in the chain of each error which says that a node's files are missing, cut or changed. Such a node may
// have lost entries that it acknowledged, or its vote, so it must not run Raft under its id (Alagappan et al.,
// "Protocol-Aware Recovery for Consensus-Based Storage", FAST 2018).
var ErrDamaged = errors.New("the node's files are damaged")

// The directories that a WALDisk keeps in a data directory. Raft has chosen the second name.
const (
	LogDir      = "wal"
	SnapshotDir = "snapshots"
)

// DamagedFileError returns the error for a file or directory that cannot be read. It wraps ErrDamaged, unless why
// says nothing about the files' content.
func DamagedFileError(path string, why any) error {
	return readError(wire.Code_INTERNAL, path, why)
}

// BadSnapshotError is DamagedFileError for a snapshot, which may also be one that only another build can read.
func BadSnapshotError(what string, why error) error {
	if errors.Is(why, wire.ErrLevelTooOld) {
		return why
	}
	if wire.CodeOf(why) == wire.Code_WRONG_VERSION {
		return wire.Errorf(
			wire.Code_WRONG_VERSION,
			"the data was written by a newer version of Baton: start that version on it, or a later one; nothing is damaged, so do not remove the directory (%s: %s)",
			what,
			wire.AsError(why).Message,
		)
	}
	return readError(wire.Code_SNAPSHOT_BAD, "the snapshot "+what, why)
}

func readError(code wire.Code, what string, why any) error {
	err, _ := why.(error)
	switch {
	case errors.Is(err, ErrDamaged):
		return err
	case isEnvironmentError(err):
		return unavailableError(what, err)
	}
	return &wire.Error{Code: code, Message: fmt.Sprintf("%s is damaged: %v", what, why), Cause: errors.Join(ErrDamaged, err)}
}

// unavailableError returns the error for files that cannot be used at present, although no damage was found.
func unavailableError(what string, err error) error {
	advice := "correct that"
	if errors.Is(err, syscall.ENOSPC) {
		advice = "make room on its disk"
	}
	return wire.Errorf(
		wire.Code_UNAVAILABLE,
		"%s cannot be opened: %w; no damage was found: %s, then start this node again",
		what,
		err,
		advice,
	)
}

// contentErrors are the errors of system calls that tell of lost or changed files. Others, such as a lack of
// permission, memory or space, would also strike intact files.
var contentErrors = []syscall.Errno{syscall.ENOENT, syscall.ENOTDIR, syscall.EISDIR, syscall.EIO, syscall.EBADMSG}

func isEnvironmentError(err error) bool {
	var errno syscall.Errno
	var write writeError
	return errors.As(err, &write) || errors.Is(err, bolterrors.ErrTimeout) ||
		errors.As(err, &errno) && !slices.Contains(contentErrors, errno)
}

// writeError marks the failure of a write, which says nothing about the content of files.
type writeError struct{ error }

func (e writeError) Unwrap() error { return e.error }
