package datadir

import (
	"os"

	"golang.org/x/sys/unix"

	"github.com/baton-cluster/baton/internal/wire"
)

// placeFile remembers where the directory was last used.
const placeFile = "place.json"

// placeData is the part of a wire.Place that placeFile stores.
type placeData struct {
	Boot   string `json:"boot"`
	Device uint64 `json:"device"`
	Inode  uint64 `json:"inode"`
}

// Place identifies the lock file that this process holds: its device, its inode
// and the kernel's boot id. A restarted node uses it to prove that its previous
// process has ended, because the kernel lets only one process at a time lock a
// file. Local is false, and nothing is proven, if the file system is not known
// to be local or the boot id is unknown. Place returns UNAVAILABLE if the lock
// was closed.
func (l *DirLock) Place() (*wire.Place, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.file == nil {
		return nil, wire.Errorf(wire.Code_UNAVAILABLE, "the data directory %s is no longer held", l.dir)
	}
	return placeOf(l.file)
}

func placeOf(f *os.File) (*wire.Place, error) {
	var st unix.Stat_t
	if err := unix.Fstat(int(f.Fd()), &st); err != nil {
		return nil, wire.Errorf(wire.Code_UNAVAILABLE, "the lock file %s cannot be examined: %w", f.Name(), err)
	}
	boot := bootID()
	return &wire.Place{
		Boot: boot, Device: uint64(st.Dev), Inode: st.Ino, Local: boot != "" && localFileSystem(int(f.Fd())),
	}, nil
}

// WasCopied reports whether the directory was last used with a different lock
// file, which means that it was copied, moved or restored. The original may be
// in use elsewhere. A device number may change at a reboot; an inode number may
// not.
func (l *DirLock) WasCopied() (bool, error) {
	now, err := l.Place()
	if err != nil {
		return false, err
	}
	var last placeData
	found, err := readJSON(l.dir, placeFile, &last)
	if err != nil || !found {
		return err != nil, nil // with a damaged file the directory counts as copied, which costs only a check
	}
	return last.Inode != now.GetInode() || last.Boot == now.GetBoot() && last.Device != now.GetDevice(), nil
}

// RecordPlace records the directory's current place, after which WasCopied reports
// false.
func (l *DirLock) RecordPlace() error {
	now, err := l.Place()
	if err != nil {
		return err
	}
	next := placeData{Boot: now.GetBoot(), Device: now.GetDevice(), Inode: now.GetInode()}
	var last placeData
	if found, err := readJSON(l.dir, placeFile, &last); err == nil && found && last == next {
		return nil
	}
	if err := writeJSON(l.dir, placeFile, next); err != nil {
		return wire.Errorf(wire.Code_UNAVAILABLE, "the data directory %s cannot be written: %w", l.dir, err)
	}
	return nil
}
