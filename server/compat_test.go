package server

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"context"
	"crypto/sha256"
	"errors"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/backup"
	"github.com/baton-cluster/baton/handlers"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/pki"
	"github.com/baton-cluster/baton/server/recovery"
	"github.com/baton-cluster/baton/test/rig"
)

// envWriteData names an archive, such as node-6: then TestOpensFormerData first writes the
// data directory of today's format under testdata, where there is none of that name.
// A directory that is there is never written again: it is what a release wrote.
const envWriteData = "BATON_WRITE_DATA"

// Each archive holds a node's whole directory (log, vote, snapshots, identity,
// record, place), and the certificates that its keys are wrapped with. It was
// written by writeData, killed in mid-run.
const (
	formerData   = "testdata/node-*.tar.gz"
	formerID     = "kept"
	formerWrites = 200
	formerTime   = 2 * time.Minute
	// formerAddr is the node's address in raft's configuration. It is never dialled.
	formerAddr = "127.0.0.1:1"
)

var (
	formerSecret = bytes.Repeat([]byte{7}, 32)
	formerItem   = bytes.Repeat([]byte("item"), 1000) // so large that pebble keeps it in a blob file
)

// TestOpensFormerData: a node starts on what every supported release left, and has
// all of it.
func TestOpensFormerData(t *testing.T) {
	if name := os.Getenv(envWriteData); name != "" {
		writeData(t, "testdata/"+name+".tar.gz")
	}
	archives, err := filepath.Glob(formerData)
	rig.Must(t, err)
	if len(archives) == 0 {
		t.Fatalf("no file matches %s", formerData)
	}
	for _, archive := range archives {
		t.Run(filepath.Base(archive), func(t *testing.T) {
			t.Parallel()
			dir := t.TempDir()
			rig.Must(t, unpack(archive, dir))
			ctx, cancel := context.WithTimeout(context.Background(), formerTime)
			defer cancel()
			n, client := openFormer(t, ctx, dir)
			s, err := client.Resume(ctx, formerID, formerSecret)
			rig.Must(t, err)
			v, err := s.Get(ctx, "before the snapshot")
			rig.Must(t, err)
			if string(v.Value) != "there" {
				t.Errorf("a value of the snapshot is %q", v.Value)
			}
			sum, _, err := s.Incr(ctx, "n", 1)
			rig.Must(t, err)
			if sum != formerWrites+1 {
				t.Errorf("the counter went on to %d, from %d", sum, formerWrites)
			}
			if first, err := s.Call(ctx, "append", nil); err != nil || !bytes.Equal(first.Payload, formerItem) {
				t.Errorf("the first item has %d bytes: %v", len(first.Payload), err)
			}
			var pushed []string
			got := make(chan struct{})
			s.OnPush(func(p baton.Push) {
				pushed = append(pushed, string(p.Payload))
				close(got)
			})
			select {
			case <-got:
			case <-ctx.Done():
			}
			if len(pushed) != 1 || pushed[0] != "unread" {
				t.Errorf("pushes that were never read: %q", pushed)
			}
			_, err = client.Resume(ctx, "closed", formerSecret)
			if baton.CodeOf(err) != baton.ErrUnknownSession.Code && baton.CodeOf(err) != baton.ErrSessionClosed.Code {
				t.Errorf("a session that was closed: %v", err)
			}
			// The keys were rotated once: both generations open.
			if g := n.keys.Ring().Generation(); g < 2 {
				t.Errorf("the newest keys are of generation %d", g)
			}
		})
	}
}

// A data directory of release 0.5 is refused, and no file changes.
func TestRefusesOldData(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	rig.Must(t, unpack("testdata/0.5/node.tar.gz", dir))
	before := readTree(t, dir)
	data := filepath.Join(dir, "n1")
	cfg := Config{Name: "n1", Data: data, PKI: filepath.Join(dir, "pki"), UserAddr: "127.0.0.1:0", MgmtAddr: "127.0.0.1:0", Expect: 1}
	_, err := Open(t.Context(), cfg)
	wantTooOld(t, err)
	_, err = recovery.Recover(recovery.NewCluster{Data: data}, true)
	wantTooOld(t, err)
	if !maps.Equal(before, readTree(t, dir)) {
		t.Error("the directory has changed")
	}
}

// A backup of release 0.5 is refused, and no file changes.
func TestRefusesOldBackup(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	read := func(path string) io.Reader {
		content, err := os.ReadFile(path)
		rig.Must(t, err)
		return bytes.NewReader(content)
	}
	keys, err := backup.ParsePrivateKeys(read("testdata/0.5/key"))
	rig.Must(t, err)
	cluster := recovery.NewCluster{
		Name: "n1", Data: filepath.Join(dir, "n1"), PKI: filepath.Join(dir, "pki"), MgmtAddr: formerAddr, BackupKeys: keys,
	}
	rig.Must(t, pki.Init(cluster.PKI))
	rig.Must(t, pki.Issue(cluster.PKI, "n1", []string{"127.0.0.1"}))
	before := readTree(t, dir)

	_, err = recovery.InspectSnapshot(read("testdata/0.5/backup.snap"), keys...)
	wantTooOld(t, err)
	_, err = recovery.Restore(t.Context(), cluster, read("testdata/0.5/backup.snap"))
	wantTooOld(t, err)
	if !maps.Equal(before, readTree(t, dir)) {
		t.Error("a restore has left files")
	}
}

func wantTooOld(t *testing.T, err error) {
	t.Helper()
	const want = "which is too old for this build"
	if wire.CodeOf(err) != wire.Code_WRONG_VERSION || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "newer") {
		t.Errorf("error %v, want wrong_version with %q", err, want)
	}
}

// readTree returns the hash of each file below dir, and a zero hash for each directory, by path.
func readTree(t *testing.T, dir string) map[string][sha256.Size]byte {
	tree := map[string][sha256.Size]byte{}
	rig.Must(t, filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			tree[path] = [sha256.Size]byte{}
			return err
		}
		content, err := os.ReadFile(path)
		tree[path] = sha256.Sum256(content)
		return err
	}))
	return tree
}

// openFormer opens the node of dir, alone, and a client.
func openFormer(t *testing.T, ctx context.Context, dir string) (*Node, *baton.Client) {
	t.Helper()
	mux, items := handlers.KV(), handlers.List[[]byte]("items")
	mux.Handle("append", func(tx *handlers.Tx, item []byte) (first []byte, err error) {
		if _, err = items.Append(tx, item); err == nil {
			first, _, err = items.Get(tx, 1)
		}
		return first, err
	})
	cfg := Config{
		Name: "n1", Data: filepath.Join(dir, "n1"), PKI: filepath.Join(dir, "pki"), UserAddr: "127.0.0.1:0", MgmtAddr: "127.0.0.1:0",
		AdvertiseMgmt: formerAddr, Expect: 1, Profile: "local", Authorize: Anyone, Mux: mux,
		TrustClocks: true, // the node has been down since the archive was written
	}
	n, err := Open(ctx, cfg)
	rig.Must(t, err)
	t.Cleanup(func() { _ = n.Close() })
	client, err := baton.Dial(ctx, baton.ClientConfig{Addrs: []string{n.UserAddr()}, PKI: cfg.PKI})
	rig.Must(t, err)
	t.Cleanup(func() { _ = client.Close() })
	return n, client
}

// writeData writes an archive. What it does to the node must cover what a data
// directory can hold.
func writeData(t *testing.T, archive string) {
	dir := t.TempDir()
	rig.Must(t, pki.Init(filepath.Join(dir, "pki")))
	rig.Must(t, pki.Issue(filepath.Join(dir, "pki"), "n1", []string{"127.0.0.1"}))
	ctx, cancel := context.WithTimeout(context.Background(), formerTime)
	defer cancel()
	n, client := openFormer(t, ctx, dir)
	s, err := client.Open(ctx, baton.OpenOptions{ID: formerID, Secret: formerSecret, TTL: baton.TTLNever})
	rig.Must(t, err)
	s.OnPush(nil)
	_, err = s.Put(ctx, "before the snapshot", []byte("there"))
	rig.Must(t, err)
	_, err = s.Call(ctx, "append", formerItem)
	rig.Must(t, err)
	closed, err := client.Open(ctx, baton.OpenOptions{ID: "closed", Secret: formerSecret})
	rig.Must(t, err)
	rig.Must(t, closed.Destroy(ctx))
	operator, err := admin.Dial(ctx, admin.Config{Addrs: []string{n.mgmt.Addr().String()}, PKI: filepath.Join(dir, "pki")})
	rig.Must(t, err)
	defer operator.Close()
	_, err = operator.RotateKeys(ctx, admin.KeyRotation{})
	rig.Must(t, err)
	for i := range formerWrites {
		if i == formerWrites/2 {
			rig.Must(t, n.cluster.TakeSnapshot())
		}
		_, _, err = s.Incr(ctx, "n", 1)
		rig.Must(t, err)
	}
	rig.Must(t, s.Detach(ctx))
	reader, err := client.Resume(ctx, formerID, formerSecret)
	rig.Must(t, err)
	_, err = reader.Push(ctx, []byte("unread")) // no OnPush: it stays
	rig.Must(t, err)
	_, err = os.Stat(archive)
	if !errors.Is(err, os.ErrNotExist) {
		t.Fatalf("there is one already: %v", err)
	}
	rig.Must(t, pack(dir, archive)) // while it runs, as a crash leaves it
}

func pack(dir, path string) error {
	var b bytes.Buffer
	zip, _ := gzip.NewWriterLevel(&b, gzip.BestCompression)
	w := tar.NewWriter(zip)
	err := filepath.WalkDir(dir, func(name string, d fs.DirEntry, err error) error {
		if err != nil || !d.Type().IsRegular() {
			return err
		}
		body, err := os.ReadFile(name)
		if err != nil {
			return err
		}
		rel, err := filepath.Rel(dir, name)
		if err != nil {
			return err
		}
		err = w.WriteHeader(&tar.Header{Name: filepath.ToSlash(rel), Mode: 0o600, Size: int64(len(body))})
		if err == nil {
			_, err = w.Write(body)
		}
		return err
	})
	if err := errors.Join(err, w.Close(), zip.Close()); err != nil {
		return err
	}
	return os.WriteFile(path, b.Bytes(), 0o644)
}

func unpack(path, dir string) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer func() { _ = f.Close() }()
	zip, err := gzip.NewReader(f)
	if err != nil {
		return err
	}
	for r := tar.NewReader(zip); ; {
		h, err := r.Next()
		if err == io.EOF {
			return nil
		}
		if err != nil {
			return err
		}
		name := filepath.Join(dir, filepath.FromSlash(h.Name))
		if !strings.HasPrefix(name, dir) {
			return errors.New("it leads out of the directory: " + h.Name)
		}
		if err := os.MkdirAll(filepath.Dir(name), 0o700); err != nil {
			return err
		}
		out, err := os.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
		if err != nil {
			return err
		}
		_, err = io.Copy(out, r)
		if err := errors.Join(err, out.Close()); err != nil {
			return err
		}
	}
}
