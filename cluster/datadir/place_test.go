package datadir

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/test/rig"
)

// TestPlaceTellsACopy: the place of a directory is the same for each process that
// uses it, and another one for a copy.
func TestPlaceTellsACopy(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "data")
	use := func(dir string) (*DirLock, bool) {
		t.Helper()
		l, err := LockDir(dir)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = l.Close() })
		copied, err := l.WasCopied()
		if err != nil {
			t.Fatal(err)
		}
		return l, copied
	}
	first, copied := use(dir)
	if copied {
		t.Error("a new directory is a copy")
	}
	if err := first.RecordPlace(); err != nil {
		t.Fatal(err)
	}
	before, err := first.Place()
	if err != nil {
		t.Fatal(err)
	}
	other := dir + "-copy"
	if out, err := exec.Command("cp", "-a", dir, other).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	if err := first.Close(); err != nil {
		t.Fatal(err)
	}
	if _, err := first.Place(); err == nil {
		t.Error("a closed lock has a place")
	}
	second, copied := use(dir)
	again, err := second.Place()
	if err != nil || copied || !proto.Equal(before, again) {
		t.Errorf("the same directory: copied %v, %v, want %v (%v)", copied, again, before, err)
	}
	third, copied := use(other)
	there, err := third.Place()
	if err != nil || !copied || proto.Equal(before, there) {
		t.Errorf("the copy: copied %v, %v (%v)", copied, there, err)
	}
	if err := third.RecordPlace(); err != nil {
		t.Fatal(err)
	}
	if copied, err := third.WasCopied(); err != nil || copied {
		t.Errorf("settled, it is a copy still: %v", err)
	}
	if err := os.WriteFile(filepath.Join(other, placeFile), []byte("garbage"), 0o600); err != nil {
		t.Fatal(err)
	}
	if copied, err := third.WasCopied(); err != nil || !copied {
		t.Errorf("with an unreadable place, it is no copy: %v", err)
	}
}

func TestCopyStaysOneUntilItIsConfirmed(t *testing.T) {
	l, err := LockDir(t.TempDir())
	rig.Must(t, err)
	defer l.Close()
	now, err := l.Place()
	rig.Must(t, err)
	if !now.GetLocal() {
		t.Skip("the inodes of this file system prove nothing")
	}
	isCopyAfterStart := func() bool {
		rig.Must(t, l.RecordPlace())
		return l.IsCopy()
	}
	rig.Must(t, l.writePlace(placeData{Boot: now.GetBoot(), Device: now.GetDevice() + 1, Inode: now.GetInode()}))
	if isCopyAfterStart() {
		t.Error("a volume that was attached anew is a copy")
	}
	rig.Must(t, l.writePlace(placeData{Boot: now.GetBoot(), Device: now.GetDevice(), Inode: now.GetInode() + 1}))
	for start := range 2 {
		if !isCopyAfterStart() {
			t.Errorf("at its start %d, a copy is none", start)
		}
	}
	rig.Must(t, l.ConfirmOriginal())
	if isCopyAfterStart() {
		t.Error("a confirmed directory is a copy")
	}
}
