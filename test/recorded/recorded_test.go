package recorded

import (
	"archive/tar"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/klauspost/compress/zstd"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/backup"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/server/recovery"
	"github.com/baton-cluster/baton/test/rig"
)

// recording is a release's cluster, unpacked into a folder of the test.
type recording struct {
	facts
	dir string
}

// forEachRelease runs a subtest with its own copy of each recording.
func forEachRelease(t *testing.T, test func(*testing.T, *recording)) {
	t.Parallel()
	paths, err := filepath.Glob("testdata/*/" + factsFile)
	if err != nil || len(paths) == 0 {
		t.Fatalf("no recording was found: %v", err)
	}
	tests := map[string]func(*testing.T){}
	for _, path := range paths {
		from := filepath.Dir(path)
		tests[filepath.Base(from)] = func(t *testing.T) { test(t, unpack(t, from)) }
	}
	runAtOnce(t, tests)
}

// runAtOnce runs subtests whatever the number of processors, because they mostly wait for the leases of former clusters.
func runAtOnce(t *testing.T, tests map[string]func(*testing.T)) {
	var wg sync.WaitGroup
	for name, test := range tests {
		wg.Go(func() { t.Run(name, test) })
	}
	wg.Wait()
}

func unpack(t *testing.T, from string) *recording {
	r := &recording{dir: rig.DataDir(t)}
	text, err := os.ReadFile(filepath.Join(from, factsFile))
	rig.Must(t, err)
	rig.Must(t, json.Unmarshal(text, &r.facts))
	file, err := os.Open(filepath.Join(from, archiveFile))
	rig.Must(t, err)
	defer file.Close()
	zip, err := zstd.NewReader(file)
	rig.Must(t, err)
	defer zip.Close()
	dir, err := os.OpenRoot(r.dir)
	rig.Must(t, err)
	defer dir.Close()
	for archive := tar.NewReader(zip); ; {
		h, err := archive.Next()
		if err == io.EOF {
			return r
		}
		rig.Must(t, err)
		if h.Typeflag == tar.TypeDir {
			rig.Must(t, dir.Mkdir(h.Name, 0o700))
			continue
		}
		content, err := io.ReadAll(archive)
		rig.Must(t, err)
		rig.Must(t, dir.WriteFile(h.Name, content, 0o600))
	}
}

// open starts nodes on the recorded directories. Their clocks show a minute after the recording, so nothing has expired.
func (r *recording) open(t *testing.T) *cluster {
	c := newCluster(t, r.dir, time.Until(r.Date.Add(time.Minute)))
	moved := map[string]string{}
	for i := range c.settings {
		moved[r.Addrs[i]] = c.settings[i].Mgmt
		c.settings[i].Moved = moved
	}
	c.start()
	c.awaitLevel(max(r.FeatureLevel, wire.OldestPeerLevel))
	return c
}

// newSuccessor returns a cluster without data, and with the recorded certificates.
func (r *recording) newSuccessor(t *testing.T) *cluster {
	c := newCluster(t, rig.DataDir(t), 0)
	rig.Must(t, os.CopyFS(c.pki(), os.DirFS(filepath.Join(r.dir, "pki"))))
	keys, err := filepath.Glob(filepath.Join(c.pki(), "*.key"))
	rig.Must(t, err)
	for _, key := range keys {
		rig.Must(t, os.Chmod(key, 0o600))
	}
	return c
}

// restore starts a new cluster, each of whose cells the callback restores.
func (r *recording) restore(t *testing.T, restoreCell func(recovery.NewCluster) (recovery.SnapshotInfo, error)) *cluster {
	c := r.newSuccessor(t)
	var clusterID string
	for _, s := range c.settings {
		info, err := restoreCell(recovery.NewCluster{
			Name: s.Name, Cell: s.Cell, Data: filepath.Join(c.dir, s.Name), PKI: c.pki(), MgmtAddr: s.Mgmt, ClusterID: clusterID,
			Logins: recovery.KeepLogins, NoBackups: true, TrustClock: true,
		})
		rig.Must(t, err)
		clusterID = info.ClusterID
	}
	c.start()
	return c
}

// restoreChain restores the continuous backup to a moment, or to its end if the moment is zero.
func (r *recording) restoreChain(t *testing.T, moment time.Time) *cluster {
	at := recovery.Moment{Target: backup.Folder(filepath.Join(r.dir, chainDir)), Time: moment}
	return r.restore(t, func(cell recovery.NewCluster) (recovery.SnapshotInfo, error) {
		restored, err := recovery.RestoreAt(rig.Context(t), cell, at)
		at.Time = restored.At
		return restored.SnapshotInfo, err
	})
}

func (c *cluster) awaitLevel(level uint32) {
	c.t.Helper()
	for _, cell := range cells {
		rig.Await(c.t, "the level of cell "+cell, func() error {
			st, err := c.admin.InCell(cell).Status(rig.Context(c.t))
			if err == nil && st.FeatureLevel != level {
				err = fmt.Errorf("it is %d, want %d", st.FeatureLevel, level)
			}
			return err
		})
	}
}

// checkValues reads all that needs no SDK of another language. moment is the value of the last markMoment.
func (c *cluster) checkValues(f *facts, moment string, isRestored bool) {
	c.t.Helper()
	for _, r := range f.Requests {
		if !r.IsSealed || !isRestored {
			c.checkRequest(r)
		}
	}
	for _, r := range f.Redis {
		if got := c.askRedis(r.Command); got != r.Reply {
			c.t.Errorf("%s gives %q, want %q", r.Command, got, r.Reply)
		}
	}
	for _, want := range f.Sessions {
		c.checkSession(want, want.Secret)
		c.checkRequest(f.read(want.ID+"/keys/moment", moment))
	}
}

func (c *cluster) checkSession(want session, secret []byte) {
	c.t.Helper()
	ctx := rig.Context(c.t)
	s, err := c.dial().Resume(ctx, want.ID, secret)
	rig.Must(c.t, err)
	for key, value := range want.Values {
		if got, err := s.Get(ctx, key); err != nil || !got.Found || string(got.Value) != value {
			c.t.Errorf("the key %s of %s is %.40q, want %.40q: %v", key, want.ID, got.Value, value, err)
		}
	}
	if got, err := s.Query(ctx, "first", nil); err != nil || string(got.Payload) != want.Item {
		c.t.Errorf("the item of %s is %.40q, want %.40q: %v", want.ID, got.Payload, want.Item, err)
	}
	rig.Must(c.t, s.Detach(ctx))
}

// finishWorkflows approves workflows, each of which must end with the receipt that its step has recorded.
func (c *cluster) finishWorkflows(token string, languages []string, workflows []workflow) {
	c.t.Helper()
	for _, w := range workflows {
		if !slices.Contains(languages, w.Language) {
			continue
		}
		c.call(token, http.MethodPost, w.Session+"/calls/approve", "", nil)
		got := c.awaitOrder(token, w.Session, func(o order) bool { return o.Shipped != "" })
		if want := (order{w.Receipt, w.Receipt + " yes"}); got != want {
			c.t.Errorf("the workflow of %s ends with %+v, want %+v", w.Session, got, want)
		}
	}
}

func (c *cluster) finalize() {
	c.t.Helper()
	c.run("verify", "--deep")
	c.run("settings", "set", "backup-encrypt-to=none")
	c.run("upgrade", "finalize")
	c.awaitLevel(wire.FeatureLevel)
	c.run("verify", "--deep")
}

// checkAroundFinalize reads everything before and after the upgrade is final. Half of the workflows end on each side.
func (c *cluster) checkAroundFinalize(f *facts, isRestored bool) {
	c.run("verify", "--deep") // before any request changes a row
	languages, sites := c.startApps(f.AppToken), c.startSites(f.Token)
	for half := range 2 {
		if half == 1 {
			c.finalize()
		}
		c.checkValues(f, "recorded", isRestored)
		c.checkLogins(f, sites)
		for i := half; i < len(f.Workflows); i += 2 {
			c.finishWorkflows(f.Token, languages, f.Workflows[i:i+1])
		}
	}
}

func TestRecordedDirectoriesGiveBackEveryValue(t *testing.T) {
	forEachRelease(t, func(t *testing.T, r *recording) { r.open(t).checkAroundFinalize(&r.facts, false) })
}

func TestRecordedBackupsGiveBackEveryValue(t *testing.T) {
	forEachRelease(t, func(t *testing.T, r *recording) {
		check := func(c *cluster) {
			c.awaitLevel(max(r.FeatureLevel, wire.OldestPeerLevel))
			c.checkAroundFinalize(&r.facts, true)
		}
		runAtOnce(t, map[string]func(*testing.T){
			"continuous": func(t *testing.T) { check(r.restoreChain(t, time.Time{})) },
			"full": func(t *testing.T) {
				check(r.restore(t, func(cell recovery.NewCluster) (recovery.SnapshotInfo, error) {
					file, err := os.Open(filepath.Join(r.dir, fullBackup))
					rig.Must(t, err)
					defer file.Close()
					return recovery.Restore(rig.Context(t), cell, file)
				}))
			},
		})
	})
}

// The chain that the release has begun goes on, so one replay from its base passes through each level.
func TestRecordedBackupRestoresOnBothSidesOfFinalize(t *testing.T) {
	forEachRelease(t, func(t *testing.T, r *recording) {
		bases := filepath.Join(r.dir, chainDir, "*.base.*")
		recordedBases, err := filepath.Glob(bases)
		rig.Must(t, err)
		c := r.open(t)
		for _, cell := range cells { // the directories are copies
			_, err := c.admin.InCell(cell).ResumeBackup(rig.Context(t))
			rig.Must(t, err)
		}
		before := c.markMoment(&r.facts, "before")
		c.finalize()
		after := c.markMoment(&r.facts, "after")
		for _, n := range c.nodes {
			n.kill()
		}
		if now, _ := filepath.Glob(bases); len(now) == 0 || !slices.Equal(now, recordedBases) {
			t.Fatalf("the bases are %q, and were %q", now, recordedBases)
		}
		restoreTo := func(moment time.Time, value string, level uint32) func(*testing.T) {
			return func(t *testing.T) {
				restored := r.restoreChain(t, moment)
				restored.awaitLevel(level)
				restored.run("verify", "--deep")
				restored.checkValues(&r.facts, value, true)
			}
		}
		runAtOnce(t, map[string]func(*testing.T){
			"before": restoreTo(before, "before", max(r.FeatureLevel, wire.OldestPeerLevel)),
			"after":  restoreTo(after, "after", wire.FeatureLevel),
		})
	})
}

func TestRecordedExportIsImported(t *testing.T) {
	forEachRelease(t, func(t *testing.T, r *recording) {
		c := r.newSuccessor(t)
		c.found()
		c.run("import", filepath.Join(r.dir, exportFile))
		for _, want := range r.Sessions {
			replaced, err := c.admin.ReplaceSecret(rig.Context(t), admin.ReplaceSecretRequest{Session: want.ID})
			rig.Must(t, err)
			c.checkSession(want, replaced.Secret)
		}
		c.run("session", "retry", "--all") // an imported task waits for that
		token := c.run("token", "create", "web", "--role", "backend")
		c.finishWorkflows(token, c.startApps(c.run("token", "create", "app", "--role", "app")), r.Workflows)
	})
}
