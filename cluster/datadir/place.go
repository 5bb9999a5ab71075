package datadir

import (
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/baton-cluster/baton/internal/wire"
)

// placeFile is the name of the file that records the device and inode of the directory's lock file at the last start.
// DirLock.WasCopied uses it to detect a directory that was copied.
const placeFile = "place.json"

// placeData is the content of placeFile. It identifies a lock file by its device and inode numbers, together with the
// kernel's boot id at the time when they were read.
type placeData struct {
	Boot   string `json:"boot"`
	Device uint64 `json:"device"`
	Inode  uint64 `json:"inode"`
	// IsCopy is set from a change of the inode until DirLock.ConfirmOriginal.
	IsCopy bool `json:"copy,omitempty"`
	// Self identifies placeFile itself, which each start replaces. Older files that are put back into the directory may leave
	// the lock file as it is, but their placeFile then describes another file than itself.
	Self fileID `json:"self,omitzero"`
	// MayBeStale is set from a change of the inode, or of Self, until DirLock.ConfirmCaughtUp.
	MayBeStale bool `json:"may_be_stale,omitempty"`
}

// fileID identifies a file within its file system. The inode alone does not, because the next file may get that of a deleted
// one. A field is 0 if it is unknown.
type fileID struct {
	Inode uint64 `json:"inode"`
	Born  int64  `json:"born"` // the time of creation, in nanoseconds
}

// isOtherFile reports whether the file at path is a copy of the one that was recorded. Release 0.7 has recorded none, but a
// copy that keeps the time of the last write shows itself too: that time lies before its creation.
func isOtherFile(path string, recorded fileID) bool {
	found := identifyFile(path)
	if recorded == (fileID{}) {
		info, err := os.Stat(path)
		return err == nil && found.Born > info.ModTime().UnixNano()
	}
	hasOtherInode := found.Inode != 0 && found.Inode != recorded.Inode
	hasOtherBirth := found.Born != 0 && recorded.Born != 0 && found.Born != recorded.Born
	return hasOtherInode || hasOtherBirth
}

// Place identifies the lock file that this process holds: its device, its inode and the kernel's boot id. The kernel
// lets only one process at a time lock a file. So a restarted node that holds the same lock file as its previous
// process has proof that the previous process has ended. The result's field Local is false, and nothing is proven, if
// the file system may be shared with other machines or the boot id is unknown. Place fails with UNAVAILABLE after
// Close.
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

// WasCopied reports whether the lock file is a different file than at the last RecordPlace, which means that the
// directory was copied, moved or restored. The original may then still be in use elsewhere. WasCopied compares the
// inode numbers, and also the device numbers unless the machine has rebooted, because a reboot may renumber devices. It
// reports false if RecordPlace was never called.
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

// RecordPlace stores the device and inode of the lock file in the data directory. From then on WasCopied reports false
// for this directory, and true for a copy of it.
func (l *DirLock) RecordPlace() error {
	now, err := l.Place()
	if err != nil {
		return err
	}
	var last placeData
	found, err := readJSON(l.dir, placeFile, &last)
	found = found && err == nil
	next := placeData{Boot: now.GetBoot(), Device: now.GetDevice(), Inode: now.GetInode(), Self: last.Self}
	hasMoved := now.GetLocal() && last.Inode != next.Inode
	wasPutBack := now.GetLocal() && isOtherFile(filepath.Join(l.dir, placeFile), last.Self)
	next.IsCopy = found && (last.IsCopy || hasMoved)
	next.MayBeStale = found && (last.MayBeStale || hasMoved || wasPutBack)
	if err := l.writePlace(next); err != nil && (!found || last != next) { // a full disk alone must not stop the start
		return err
	}
	return nil
}

// IsCopy reports whether a RecordPlace since the last ConfirmOriginal has found the lock file at another inode. Unlike
// WasCopied it ignores the device, which changes when a volume is attached anew, and file systems that may be shared, whose
// inode numbers can change with each mount. No method detects a copy of a whole disk.
func (l *DirLock) IsCopy() bool {
	var last placeData
	_, err := readJSON(l.dir, placeFile, &last)
	return err == nil && last.IsCopy
}

// ConfirmOriginal makes IsCopy report false, until the directory is copied again. Call it after RecordPlace.
func (l *DirLock) ConfirmOriginal() error {
	return l.updatePlace(func(p *placeData) { p.IsCopy = false })
}

// MayBeStale reports whether a RecordPlace since the last ConfirmCaughtUp has found copied files, which may be older than
// what their node has acknowledged. It ignores what IsCopy ignores. The two marks are separate, because a leader that
// catches the node up does not show that the original has stopped its backups.
func (l *DirLock) MayBeStale() bool {
	var last placeData
	_, err := readJSON(l.dir, placeFile, &last)
	return err != nil || last.MayBeStale
}

// ConfirmCaughtUp makes MayBeStale report false, until the directory is copied again. Call it after RecordPlace.
func (l *DirLock) ConfirmCaughtUp() error {
	return l.updatePlace(func(p *placeData) { p.MayBeStale = false })
}

func (l *DirLock) updatePlace(change func(*placeData)) error {
	l.placeMu.Lock()
	defer l.placeMu.Unlock()
	var last placeData
	if _, err := readJSON(l.dir, placeFile, &last); err != nil {
		return err
	}
	change(&last)
	return l.writePlace(last)
}

func (l *DirLock) writePlace(p placeData) error {
	temp := tempPath(l.dir, placeFile) // it becomes placeFile
	err := os.WriteFile(temp, nil, 0o600)
	if err == nil {
		p.Self = identifyFile(temp)
		err = writeJSON(l.dir, placeFile, p)
	}
	if err != nil {
		return wire.Errorf(wire.Code_UNAVAILABLE, "the data directory %s cannot be written: %w", l.dir, err)
	}
	return nil
}
