package backup_test

import (
	"bytes"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"golang.org/x/sync/errgroup"

	"github.com/baton-cluster/baton/fsm"
	"github.com/baton-cluster/baton/internal/archive"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/server/backup"
	"github.com/baton-cluster/baton/server/backup/s3"
	"github.com/baton-cluster/baton/test/rig"
)

const (
	chainSegments = 5000
	bucketLatency = 30 * time.Millisecond
)

// TestRestoreSpeed prints how long this build and the program BATON_FORMER take to restore an encrypted chain of
// 5,000 small segments, with 30 ms of latency to the bucket.
func TestRestoreSpeed(t *testing.T) {
	former := os.Getenv("BATON_FORMER")
	if former == "" {
		t.Skip("make build; BATON_FORMER=PROGRAM_OF_0.3.0 go test -v -run TestRestoreSpeed ./test/backup; see also setup.sh")
	}
	store, keyFile, key := startStore(t), filepath.Join(t.TempDir(), "backup.key"), map[string]string{}
	rig.Must(t, runBaton(&key, "snapshot", "keygen", keyFile))
	keys, err := backup.ParsePublicKeys(key["public_key"])
	rig.Must(t, err)
	target, err := s3.New(location, "http://"+store.addr)
	rig.Must(t, err)
	last := writeChain(t, target, keys)
	distant := httptest.NewServer(&distantStore{store: store.addr})
	defer distant.Close()

	restore := func(program string) time.Duration {
		began := time.Now()
		cmd := exec.Command(program, "snapshot", "restore", location, "--backup-endpoint", distant.URL, "--backup-key-file", keyFile,
			"--init", "--name", "n1", "--data", filepath.Join(t.TempDir(), "n1"), "--mgmt-addr", "127.0.0.1:7401")
		out, err := cmd.CombinedOutput()
		if err != nil || !strings.Contains(string(out), fmt.Sprintf("index %d of cluster", last)) {
			t.Fatalf("%s: %v: %s", program, err, out)
		}
		t.Logf("%s has used the processors for %v", program, cmd.ProcessState.UserTime()+cmd.ProcessState.SystemTime())
		return time.Since(began)
	}
	restore(batonProgram) // it fills the cache
	before := restore(former)
	now := restore(batonProgram)
	load, _ := os.ReadFile("/proc/loadavg")
	t.Logf("the former release takes %v, and this build %v: a ratio of %.2f; load %s", before, now, now.Seconds()/before.Seconds(), load)
}

// distantStore adds bucketLatency to each response of a store. It caches the responses, because a distant store would
// not take processor time from the restore.
type distantStore struct {
	store     string
	responses sync.Map // of cachedResponse, by URL
}

type cachedResponse struct {
	*http.Response
	body []byte
}

func (d *distantStore) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	time.Sleep(bucketLatency)
	cached, ok := d.responses.Load(r.RequestURI)
	if !ok {
		resp, body, err := forward(d.store, r, nil)
		if err != nil {
			panic(http.ErrAbortHandler)
		}
		cached = cachedResponse{resp, body}
		d.responses.Store(r.RequestURI, cached)
	}
	resp := cached.(cachedResponse)
	maps.Copy(w.Header(), resp.Header)
	w.WriteHeader(resp.StatusCode)
	_, _ = w.Write(resp.body)
}

// writeChain uploads a base and chainSegments segments at the oldest feature level, and returns the last index.
func writeChain(t *testing.T, target backup.Target, keys backup.PublicKeys) uint64 {
	state, began := fsm.New(nil), time.Now().Add(-24*time.Hour)
	st := state.Store()
	timeOf := func(index uint64) time.Time { return began.Add(time.Duration(index) * 10 * time.Second) }
	apply := func(cmd *wire.Command) *raft.Log {
		index := st.Index() + 1
		data, err := fsm.EncodeEntry(&wire.Entry{TimeUs: index, WallUs: timeOf(index).UnixMicro(), Commands: []*wire.Command{cmd}})
		rig.Must(t, err)
		l := &raft.Log{Index: index, Data: data}
		state.Apply(l)
		return l
	}
	var uploads errgroup.Group
	uploads.SetLimit(8)
	upload := func(first uint64, write func(io.Writer) error) {
		at := archive.TimeOf(timeOf(st.Index()).UnixMicro())
		f := archive.File{Chain: archive.ChainOf(st.Reader), First: first, Last: st.Index(), Time: at, HasSum: true}
		var content bytes.Buffer
		rig.Must(t, keys.Encrypt(&content, write))
		uploads.Go(func() error { return target.Put(t.Context(), f.Name(), &content) })
	}

	founding := &wire.InitCluster{ClusterId: bytes.Repeat([]byte{1}, wire.IDBytes), FeatureLevel: wire.OldestLevel}
	apply(&wire.Command{Kind: &wire.Command_InitCluster{InitCluster: founding}})
	upload(0, state.OpenBackup().Write)
	for i := range chainSegments {
		begin := &wire.SegmentBegin{Chain: archive.ChainOf(st.Reader).String(), First: st.Index() + 1, FeatureLevel: wire.OldestLevel}
		segment := fsm.NewSegment(begin)
		segment.Add(apply(&wire.Command{Kind: &wire.Command_Revoke{Revoke: &wire.Revoke{Identity: fmt.Sprint("user-", i), IssuedUs: 1}}}))
		segment.End.StateHash, segment.End.HasHash = st.Hash(), true
		upload(begin.First, segment.Write)
	}
	rig.Must(t, uploads.Wait())
	return st.Index()
}
