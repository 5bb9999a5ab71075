package datadir

import (
	"crypto/rand"
	"encoding/hex"
	"errors"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/baton-cluster/baton/cluster/raftlog"
	"github.com/baton-cluster/baton/internal/env/fileowner"
	"github.com/baton-cluster/baton/internal/wire"
)

const (
	// LockFile is the name of the file, in a data directory, that LockDir locks.
	LockFile = "lock"
	// NodeFile is the name of the file, in a data directory, that holds the node's Identity as JSON.
	NodeFile = "node.json"
	// dirFormat is the format version of the data directory.
	dirFormat = 4
)

// Identity names the node that owns a data directory. The id is generated when
// the directory is created, so a node whose disk was wiped gets a new id. Raft
// is unsafe if a server forgets its vote and keeps its id.
type Identity struct {
	ID     string `json:"id"` // 16 hexadecimal digits
	Name   string `json:"name"`
	Format int    `json:"format"`
}

// DirLock is one process's exclusive lock on a data directory. The kernel
// releases it when the process ends for any reason.
type DirLock struct {
	dir  string
	mu   sync.Mutex
	file *os.File // nil once closed
	// placeMu serializes the changes of the marks in placeFile.
	placeMu sync.Mutex
}

// LockDir creates dir if necessary (mode 0700) and locks it. It fails with
// UNAVAILABLE if another process holds the lock, and with WRONG_VERSION if the
// directory has another format, or a feature level that this build cannot read.
func LockDir(dir string) (*DirLock, error) {
	if dir == "" {
		return nil, wire.Errorf(wire.Code_BAD_REQUEST, "a node needs a data directory")
	}
	if err := makeDurableDir(dir); err != nil {
		return nil, wire.Errorf(wire.Code_UNAVAILABLE, "the data directory %s cannot be made: %w", dir, err)
	}
	if err := checkFormat(dir); err != nil {
		return nil, err
	}
	path := filepath.Join(dir, LockFile)
	f, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return nil, wire.Errorf(wire.Code_UNAVAILABLE, "the data directory %s cannot be locked: %w", dir, err)
	}
	if err := unix.Flock(int(f.Fd()), unix.LOCK_EX|unix.LOCK_NB); err != nil {
		_ = f.Close()
		if errors.Is(err, unix.EWOULDBLOCK) {
			return nil, wire.Errorf(wire.Code_UNAVAILABLE,
				"another process is using the data directory %s: stop it, or give this node a directory of its own", dir)
		}
		return nil, wire.Errorf(wire.Code_UNAVAILABLE, "the data directory %s cannot be locked: %w", dir, err)
	}
	return &DirLock{dir: dir, file: f}, nil
}

// makeDurableDir creates a directory and its parents, and syncs the parent of each new one so that it survives a power cut.
func makeDurableDir(dir string) error {
	parent := filepath.Dir(filepath.Clean(dir))
	if _, err := os.Lstat(dir); !os.IsNotExist(err) || parent == dir {
		return fileowner.MkdirAll(dir, 0o700)
	}
	if err := makeDurableDir(parent); err != nil {
		return err
	}
	if err := fileowner.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	if err := raftlog.SyncDir(parent); !os.IsPermission(err) { // a parent need not be readable
		return err
	}
	return nil
}

// RemoveIfUnused deletes the data directory if it contains nothing but the lock file. It ignores errors.
func (l *DirLock) RemoveIfUnused() {
	if entries, err := os.ReadDir(l.dir); err == nil && len(entries) == 1 && entries[0].Name() == LockFile {
		_ = os.RemoveAll(l.dir)
	}
}

// checkFormat fails with WRONG_VERSION if this build cannot read the data directory, because the directory has another
// format or an unsupported feature level. It changes nothing. It returns nil for missing or damaged files, which later
// steps of the start report.
func checkFormat(dir string) error {
	id, found, err := ReadIdentity(dir)
	switch {
	case err != nil || !found || !idPattern.MatchString(id.ID): // LoadOrCreateIdentity reports damage
		return nil
	case id.Format != dirFormat:
		return wire.Errorf(
			wire.Code_WRONG_VERSION,
			"the data directory %s has format %d, this build reads %d, and nothing was changed: use the version that wrote it",
			dir,
			id.Format,
			dirFormat,
		)
	}
	record, _, err := ReadRecord(dir)
	if err != nil {
		return nil // OpenRecord reports damage
	}
	if record.Level > wire.FeatureLevel {
		return wire.Errorf(
			wire.Code_WRONG_VERSION,
			"the data directory %s has feature level %d, this build reads up to %d, and nothing was changed: "+
				"start the newer build, because a finalized upgrade cannot be undone",
			dir,
			record.Level,
			wire.FeatureLevel,
		)
	}
	return wire.CheckOldestLevel("the data directory "+dir, record.Level)
}

// Dir returns the directory.
func (l *DirLock) Dir() string { return l.dir }

var idPattern = regexp.MustCompile(`^[0-9a-f]{16}$`)

// IsNodeID reports whether id has the form of Identity.ID.
func IsNodeID(id string) bool { return idPattern.MatchString(id) }

// LoadOrCreateIdentity returns the identity of the directory's node. In a new directory it creates an identity with a
// random id and the given name. For an existing directory the name may be empty; a name that differs from the stored
// name fails with NAME_IN_USE. If a used directory's NodeFile is damaged or missing, or its RecordFile is missing, the
// error wraps raftlog.ErrDamaged.
func (l *DirLock) LoadOrCreateIdentity(name string) (Identity, error) {
	id, found, err := ReadIdentity(l.dir)
	switch {
	case err != nil:
		return Identity{}, err
	case found && name != "" && id.Name != name:
		return Identity{}, wire.Errorf(wire.Code_NAME_IN_USE,
			"the data directory %s belongs to node %q, not to %q: give each node a directory of its own", l.dir, id.Name, name)
	case found:
		if _, err := os.Stat(filepath.Join(l.dir, RecordFile)); err != nil { // it is created first
			return Identity{}, raftlog.DamagedFileError(l.dir, err)
		}
		return id, nil
	case !IsNewDir(l.dir):
		return Identity{}, raftlog.DamagedFileError(l.dir, NodeFile+" is missing")
	case strings.TrimSpace(name) == "":
		return Identity{}, wire.Errorf(wire.Code_BAD_REQUEST, "a new node needs a name")
	}
	if err := WriteRecord(l.dir, RecordData{}); err != nil {
		return Identity{}, err
	}
	return CreateIdentity(l.dir, name)
}

// IsNewDir reports whether no node has used the data directory yet: it has no identity, no record of a cluster, no log
// and no snapshots. A directory that does not exist is new.
func IsNewDir(dir string) bool {
	_, hasIdentity, identityErr := ReadIdentity(dir)
	record, _, recordErr := ReadRecord(dir)
	return !hasIdentity && identityErr == nil && record.isBlank() && recordErr == nil && !hasRaftFiles(dir)
}

// ReadIdentity reads the directory's NodeFile and verifies its checksum. found is false if the file does not exist. If
// the content is damaged, the error wraps raftlog.ErrDamaged.
func ReadIdentity(dir string) (id Identity, found bool, err error) {
	if found, err = readCheckedJSON(dir, NodeFile, &id); err != nil {
		return Identity{}, found, err
	}
	return id, found, nil
}

// NewNodeID returns a random Identity.ID.
func NewNodeID() string {
	var raw [8]byte
	_, _ = rand.Read(raw[:]) // it never fails
	return hex.EncodeToString(raw[:])
}

// CreateIdentity writes an identity with a new random id and the given name to the data directory, and syncs it. It
// replaces any existing identity.
func CreateIdentity(dir, name string) (Identity, error) {
	id := Identity{ID: NewNodeID(), Name: name, Format: dirFormat}
	if err := writeCheckedJSON(dir, NodeFile, &id); err != nil {
		return Identity{}, wire.Errorf(wire.Code_INTERNAL, "the node's identity cannot be written: %w", err)
	}
	return id, nil
}

// CopyIdentity copies the identity file (NodeFile) from the first data directory to the second, and syncs the copy.
func CopyIdentity(from, to string) error {
	identity, err := os.ReadFile(filepath.Join(from, NodeFile))
	if err != nil {
		return err
	}
	return writeFileSync(to, NodeFile, identity)
}

// Close releases the lock. It may be called more than once. If this process runs as root and the directory belongs to
// another user, Close first makes that user the owner of the files in it, so that a node can still run as that user.
func (l *DirLock) Close() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.file == nil {
		return nil
	}
	fileowner.InheritAll(l.dir)
	err := l.file.Close()
	l.file = nil
	return err
}
