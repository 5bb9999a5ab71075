package datadir

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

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

// recordAsFormerRelease rewrites the record of the place with the fields of release 0.7, after edit has changed them.
func recordAsFormerRelease(t *testing.T, dir string, edit func(*placeData)) {
	var p placeData
	_, err := readJSON(dir, placeFile, &p)
	rig.Must(t, err)
	p = placeData{Boot: p.Boot, Device: p.Device, Inode: p.Inode}
	edit(&p)
	rig.Must(t, writeJSON(dir, placeFile, p))
}

func TestFilesOfTheFormerReleaseThatArePutBackMayBeStale(t *testing.T) {
	dir := t.TempDir()
	path := filepath.Join(dir, placeFile)
	startOn(t, dir, false)
	if identifyFile(path).Born == 0 {
		t.Skip("the file system has no times of creation")
	}
	recordAsFormerRelease(t, dir, func(*placeData) {})
	older, err := os.ReadFile(path)
	rig.Must(t, err)
	if startOn(t, dir, false) {
		t.Fatal("an upgrade makes the directory stale")
	}
	rig.Must(t, os.WriteFile(path, older, 0o600)) // as cp -a does
	rig.Must(t, os.Chtimes(path, time.Time{}, time.Now().Add(-time.Hour)))
	if !startOn(t, dir, false) {
		t.Error("the older files have no mark")
	}
}

func TestOtherDeviceOrFormerMarkIsNotStale(t *testing.T) {
	dir := t.TempDir()
	startOn(t, dir, false)
	// Release 0.7 has found a copy long ago, and the volume has been attached anew since.
	recordAsFormerRelease(t, dir, func(p *placeData) { p.IsCopy, p.Device = true, p.Device+1 })
	if startOn(t, dir, true) {
		t.Error("the directory may be stale")
	}
	var p placeData
	if _, err := readJSON(dir, placeFile, &p); err != nil || !p.IsCopy {
		t.Errorf("the mark of the backups is gone: %+v, %v", p, err)
	}
}
