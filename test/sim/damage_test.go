package sim

import (
	"bytes"
	"context"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	walfs "github.com/hashicorp/raft-wal/fs"
	"github.com/hashicorp/raft-wal/types"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/cluster/datadir"
	"github.com/baton-cluster/baton/cluster/raftlog"
	"github.com/baton-cluster/baton/server/recovery"
	"github.com/baton-cluster/baton/test/damage"
	"github.com/baton-cluster/baton/test/rig"
)

// The tests of this file run three nodes in virtual time on the operating system's files, because the simDisk has no
// files for vote, metadata and snapshots.

// realFiles is the product's disk with small segments. They are not synced: a crash is a copy of the files.
var realFiles = raftlog.WALDisk{Files: unsyncedFiles{walfs.New()}, SegmentBytes: simDiskSegment}

type unsyncedFiles struct{ types.VFS }
type unsyncedFile struct{ types.WritableFile }

func (unsyncedFile) Sync() error { return nil }

func (u unsyncedFiles) Create(dir, name string, size uint64) (types.WritableFile, error) {
	f, err := u.VFS.Create(dir, name, size)
	return unsyncedFile{f}, err
}

// onRealFiles runs play in a bubble with three machines that have not started. Their files are a copy of image, if that is not empty.
func onRealFiles(t *testing.T, image string, play func(s *stage)) {
	inWorld(t, 1, grades["light"], func(t *testing.T, w *world) {
		w.machines, w.realFiles, w.profile = w.machines[:votersCount], true, "wan"
		if image != "" {
			rig.Must(t, os.RemoveAll(w.pki()))
			rig.Must(t, copyFiles(w.dir, image))
			time.Sleep(time.Hour) // until after the crash
			for _, m := range w.machines {
				w.net.crash(m.ip, false)
				adoptFiles(t, filepath.Join(w.dir, m.name))
			}
		}
		s := &stage{world: w, admin: w.admin()}
		defer func() { _ = s.admin.Close() }()
		defer func() {
			for _, v := range w.violate {
				t.Error(v)
			}
			if t.Failed() {
				t.Log("what happened:\n" + w.story())
			}
		}()
		play(s)
	})
}

// adoptFiles makes a copied directory count as its node's own files. A copy would vote only if all voters answered.
func adoptFiles(t *testing.T, dir string) {
	lock, err := datadir.LockDir(dir)
	rig.Must(t, err)
	rig.Must(t, lock.RecordPlace())
	rig.Must(t, lock.ConfirmCaughtUp())
	rig.Must(t, lock.Close())
}

func copyFiles(to, from string) error {
	return filepath.WalkDir(from, func(path string, d fs.DirEntry, err error) error {
		target := filepath.Join(to, strings.TrimPrefix(path, from))
		if err != nil || d.IsDir() {
			return os.MkdirAll(target, 0o700)
		}
		data, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		return os.WriteFile(target, data, 0o600)
	})
}

func (s *stage) bootAll() {
	for _, m := range s.machines {
		m.boot()
	}
	s.healthy()
	s.c = s.newClient(0)
}

// crashImages holds the files of three nodes after a crash of all. The last node was down for the last writes.
type crashImages struct {
	busy  string // the crash came directly after the last write, which began a segment
	quiet string // it came ten seconds later
	count int64  // the result of the last write
}

var imageSecret = bytes.Repeat([]byte{7}, 32)

func makeCrashImages(t *testing.T) crashImages {
	images := crashImages{busy: t.TempDir(), quiet: t.TempDir()}
	onRealFiles(t, "", func(s *stage) {
		s.bootAll()
		session, err := s.c.c.Open(s.c.within(patience), baton.OpenOptions{ID: "s", Secret: imageSecret, TTL: 24 * time.Hour, Node: "n1"})
		rig.Must(s.t, err)
		write := func(ballast int) {
			_, err := session.Put(s.c.within(patience), ballastKey, bytes.Repeat([]byte{1}, ballast))
			rig.Must(s.t, err)
		}
		_, err = session.Put(s.c.within(patience), "large", make([]byte, 2000)) // the database keeps it apart
		rig.Must(s.t, err)
		for _, m := range s.machines { // until each log is compacted
			for snapshots := filepath.Join(s.dir, m.name, "snapshots", "*[0-9]"); ; time.Sleep(time.Second) {
				if found, _ := filepath.Glob(snapshots); len(found) > 0 {
					break
				}
				for range 500 {
					write(1)
				}
			}
		}
		s.machines[2].stop(true)
		write(1)
		time.Sleep(20 * time.Second)
		write(simDiskSegment)
		images.count, _, err = session.Incr(s.c.within(patience), counterKey, 1)
		rig.Must(s.t, err)
		synctest.Wait()
		rig.Must(s.t, copyFiles(images.busy, s.dir))
		time.Sleep(10 * time.Second)
		synctest.Wait()
		rig.Must(s.t, copyFiles(images.quiet, s.dir))
	})
	return images
}

// startOrders holds the orders in which the damaged, the lagging and the intact node start.
var startOrders = []string{"dli", "ldi", "dil", "idl", "lid", "ild"}

// damageRow holds indexes into damage.Files, damage.Ways and startOrders.
type damageRow struct{ file, way, order int }

func listDamageRows() (rows []damageRow) {
	for file := range damage.Files {
		for way := range damage.Ways {
			for order := range startOrders {
				rows = append(rows, damageRow{file, way, order})
			}
		}
	}
	return rows
}

// isFixed selects each way of damage for each kind of file, or with -short one way. The intact node starts last.
func (r damageRow) isFixed() bool {
	if r.way == r.file%len(damage.Ways) && r.order == r.file%2 {
		return true
	}
	return !testing.Short() && r.order == (r.file+r.way)%2
}

// TestDamagedVoter damages a file of a voter in a crash of all nodes, and starts the nodes one after the other.
func TestDamagedVoter(t *testing.T) {
	images := makeCrashImages(t)
	for _, row := range selectRows(t, listDamageRows(), 8, damageRow.isFixed) {
		file, way, order := damage.Files[row.file], damage.Ways[row.way], startOrders[row.order]
		t.Run(fmt.Sprint(file.Name, "/", way.Name, "/", order), func(t *testing.T) {
			image := images.busy
			if way.InPlace {
				image = images.quiet
			}
			onRealFiles(t, image, func(s *stage) {
				victim := (row.way + row.order) % 2 // one of the two has led
				roles := map[rune]*machine{'d': s.machines[victim], 'i': s.machines[1-victim], 'l': s.machines[2]}
				s.countFault("damaged-file")
				s.restartDamaged(roles, order, file, way)
				s.checkCount(images.count)
			})
		})
	}
	if isSearch() {
		return
	}
	t.Run("recover", func(t *testing.T) { testRecoverDamaged(t, images) })
	t.Run("scrub", func(t *testing.T) { testScrub(t, images) })
	t.Run("snapshot of the leader", func(t *testing.T) { testDamagedSnapshotOfTheLeader(t, images) })
}

func (s *stage) restartDamaged(roles map[rune]*machine, order string, file damage.File, way damage.Way) {
	dir := filepath.Join(s.dir, roles['d'].name)
	path, err := file.Find(dir)
	rig.Must(s.t, err)
	rig.Must(s.t, way.Apply(path))
	before := raftFiles(s.t, dir)
	for i, role := range order {
		roles[role].boot()
		time.Sleep(35 * time.Second) // longer than a node on copied files looks for their original, and than an election
		if i != 1 || strings.Contains(order[:2], "l") && strings.Contains(order[:2], "i") || roles['d'].running() != nil {
			continue
		}
		ctx, cancel := context.WithTimeout(context.Background(), patience)
		_, err := s.admin.Status(ctx)
		cancel()
		said := fmt.Sprint(err)
		if !strings.Contains(said, "waits for a majority of intact voters: ") &&
			!strings.Contains(said, "is lost: start "+roles[rune(order[2])].mgmt()) {
			s.violation("without a leader, status says: %s", said)
		}
		if now := raftFiles(s.t, dir); len(before) > 0 && !maps.Equal(before, now) {
			s.violation("the damaged node has changed its files without a leader")
		}
	}
	s.healthy()
	after := raftFiles(s.t, dir)
	if strings.HasPrefix(path, filepath.Join(dir, "state")) &&
		after[filepath.Join(dir, "node.json")] != before[filepath.Join(dir, "node.json")] {
		s.violation("the node has given up its id, although its log and its vote were intact")
	}
}

// raftFiles returns the content of a node's identity, log and snapshots.
func raftFiles(t *testing.T, dir string) map[string]string {
	files := map[string]string{}
	for _, pattern := range []string{"node.json", "wal/*", "snapshots/*/*"} {
		paths, _ := filepath.Glob(filepath.Join(dir, pattern))
		for _, path := range paths {
			data, err := os.ReadFile(path)
			rig.Must(t, err)
			files[path] = string(data)
		}
	}
	return files
}

func (s *stage) checkCount(want int64) {
	c := s.newClient(len(s.clients))
	session, err := c.c.Resume(c.within(patience), "s", imageSecret)
	rig.Must(s.t, err)
	v, err := session.Get(c.within(patience), counterKey)
	rig.Must(s.t, err)
	if got, _ := strconv.ParseInt(string(v.Value), 10, 64); got != want {
		s.violation("an acknowledged write is lost: the count is %d, want %d", got, want)
	}
	if v, err := s.admin.Verify(c.within(patience)); err != nil || !v.OK {
		s.violation("verify: %+v, %v", v, err)
	}
}

// testRecoverDamaged: the damaged node is all that is left. `baton recover` keeps what can be read.
func testRecoverDamaged(t *testing.T, images crashImages) {
	for name, want := range map[string]int64{"wal/vote.db": images.count, "wal/wal-meta.db": images.count, "cluster.json": images.count, "wal": 0} {
		t.Run(name, func(t *testing.T) {
			onRealFiles(t, images.busy, func(s *stage) {
				offline := recovery.NewCluster{Data: filepath.Join(s.dir, "n1"), PKI: s.pki(), TrustClock: true} // time is virtual
				rig.Must(s.t, os.RemoveAll(filepath.Join(offline.Data, name)))
				before := raftFiles(s.t, offline.Data)
				found, err := recovery.Recover(offline, true)
				rig.Must(s.t, err)
				if name != "cluster.json" && (found.Damage == "" || !maps.Equal(before, raftFiles(s.t, offline.Data))) {
					s.violation("the dry run reports the damage %q, or has changed files", found.Damage)
				}
				_, err = recovery.Recover(offline, false)
				rig.Must(s.t, err)
				for _, m := range s.machines[1:] {
					rig.Must(s.t, os.RemoveAll(filepath.Join(s.dir, m.name)))
				}
				s.bootAll()
				s.checkCount(want)
			})
		})
	}
}

// TestFilesVanishUnderARunningNode: the node stops within ten seconds, and joins again as a new server.
func TestFilesVanishUnderARunningNode(t *testing.T) {
	newest := func(dir string) error {
		path, err := damage.Files[0].Find(dir)
		if err != nil {
			return err
		}
		return os.Remove(path)
	}
	replace := func(dir string) error {
		if err := os.Rename(dir, dir+".former"); err != nil {
			return err
		}
		return copyFiles(dir, dir+".former")
	}
	onRealFiles(t, "", func(s *stage) {
		s.bootAll()
		for i, harm := range []func(dir string) error{os.RemoveAll, replace, newest} {
			m := s.machines[i]
			rig.Must(s.t, harm(filepath.Join(s.dir, m.name)))
			time.Sleep(10 * time.Second)
			if fell, why := m.fallen(); !fell || !strings.Contains(fmt.Sprint(why), "deleted or replaced") {
				s.violation("%s runs on, or has stopped with %v", m.name, why)
			}
			m.end()
			m.boot()
			s.healthy()
		}
		st := s.status()
		advice := strings.Join(st.Advice(), "\n")
		if !strings.Contains(advice, "n3 had damaged files") || len(datadir.SetAsideDirs(filepath.Join(s.dir, "n3"))) != 1 {
			s.violation("status advises: %s", advice)
		}
	})
}
