package datadir

import (
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/baton-cluster/baton/test/rig"
)

// startOn takes the steps of a node's start, and reports whether the directory may be stale.
func startOn(t *testing.T, dir string, catchUp bool) bool {
	t.Helper()
	l, err := LockDir(dir)
	rig.Must(t, err)
	defer func() { rig.Must(t, l.Close()) }()
	if place, err := l.Place(); err != nil || !place.GetLocal() {
		t.Skip("the file system does not tell copies")
	}
	rig.Must(t, l.RecordPlace())
	mayBeStale := l.MayBeStale()
	if catchUp {
		rig.Must(t, l.ConfirmCaughtUp())
	}
	return mayBeStale
}

func TestFilesThatArePutBackMayBeStale(t *testing.T) {
	for name, script := range map[string]string{
		"moved aside":      "mv data lost && mv older data",
		"deleted first":    "rm -r data && cp -a older data",
		"copied over":      "cp -a older/. data/",
		"all but the lock": "cp -a older/place.json data/new && mv data/new data/place.json",
	} {
		t.Run(name, func(t *testing.T) {
			root := t.TempDir()
			dir := filepath.Join(root, "data")
			run := func(script string) {
				cmd := exec.Command("sh", "-c", script)
				cmd.Dir = root
				if out, err := cmd.CombinedOutput(); err != nil {
					t.Fatalf("%v: %s", err, out)
				}
			}
			isStale := startOn(t, dir, false)
			run("cp -a data older && chmod -R g+r data && mv data renamed && mv renamed data")
			if isStale || startOn(t, dir, false) {
				t.Fatal("the original may be stale")
			}
			run(script)
			if !startOn(t, dir, false) || !startOn(t, dir, true) {
				t.Error("the older files have no mark, or lose it at a restart")
			}
			if startOn(t, dir, false) {
				t.Error("the mark has outlasted the catch-up")
			}
		})
	}
}

func TestOtherDeviceOrFormerMarkIsNotStale(t *testing.T) {
	dir := t.TempDir()
	startOn(t, dir, false)
	var p placeData
	_, err := readJSON(dir, placeFile, &p)
	rig.Must(t, err)
	// Release 0.7 has found a copy long ago, and the volume has been attached anew since.
	rig.Must(t, writeJSON(dir, placeFile, placeData{Boot: p.Boot, Device: p.Device + 1, Inode: p.Inode, IsCopy: true}))
	if startOn(t, dir, true) {
		t.Error("the directory may be stale")
	}
	if _, err := readJSON(dir, placeFile, &p); err != nil || !p.IsCopy {
		t.Errorf("the mark of the backups is gone: %+v, %v", p, err)
	}
}
