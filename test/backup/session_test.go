package backup_test

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/cli/rehearsal"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/lab/localcluster"
	"github.com/baton-cluster/baton/test/rig"
)

// A large session has sessionMB pages of 1 MB.
const sessionMB, itemsInPage, itemBytes = 50, 250, 4000

// newCluster prepares a cluster that encrypts its backups, and directs all commands to it.
func newCluster(t *testing.T, flags ...string) *localcluster.Cluster {
	t.Setenv("XDG_STATE_HOME", t.TempDir())
	file, key := filepath.Join(t.TempDir(), "backup.key"), map[string]string{}
	rig.Must(t, runBaton(&key, "snapshot", "keygen", file))
	c, err := localcluster.New(batonProgram, "", 0)
	rig.Must(t, err)
	t.Cleanup(c.Close)
	c.SetProfile("lan")
	c.AddFlags(append(flags, "--supervise=false", "--set", "backup-encrypt-to="+key["public_key"])...)
	t.Setenv("BATON_ADDR", strings.Join(c.MgmtAddrs(), ","))
	t.Setenv("BATON_PKI", c.PKI)
	t.Setenv("BATON_BACKUP_KEY_FILE", file)
	return c
}

// startEncrypting is newCluster, and starts the nodes.
func startEncrypting(t *testing.T, flags ...string) *localcluster.Cluster {
	c := newCluster(t, flags...)
	rig.Must(t, c.Run(t.Context()))
	return c
}

// createLargeSession fills a list with random items. It uses the admin API, because the built-in application has no lists.
func createLargeSession(ctx context.Context, t *testing.T, c *localcluster.Cluster, id string) {
	a, err := admin.Dial(ctx, admin.Config{Addrs: c.MgmtAddrs(), PKI: c.PKI})
	rig.Must(t, err)
	defer a.Close()
	ref, err := a.BeginRestore(ctx, admin.RestoreRequest{ID: id, Nonce: []byte(id), SecretHash: []byte(id), TTLUS: wire.TTLNeverUS})
	rig.Must(t, err)
	for page := range uint64(sessionMB) {
		list := &wire.CollectionChange{Name: "messages", List: true, Last: page * itemsInPage}
		for range itemsInPage {
			list.Last++
			item := &wire.ItemChange{Key: wire.ListKey(list.Last), Value: make([]byte, itemBytes)}
			rand.Read(item.Value)
			list.Items = append(list.Items, item)
		}
		content, err := proto.Marshal(&wire.RestorePage{Collection: list})
		rig.Must(t, err)
		rig.Must(t, a.StageRestore(ctx, admin.RestorePage{RestoreRef: ref, Page: page, Content: content}))
	}
	_, err = a.EndRestore(ctx, admin.RestoreEnd{RestoreRef: ref, Pages: sessionMB})
	rig.Must(t, err)
}

func hashExport(t *testing.T, id string) [sha256.Size]byte {
	out, err := exec.Command(batonProgram, "export", "--session", id).Output()
	if err != nil || len(out) < sessionMB*itemsInPage*itemBytes {
		t.Fatalf("the export has %d bytes: %v", len(out), err)
	}
	return sha256.Sum256(out)
}

// A closed session of 50 MB returns from an encrypted backup in a bucket, and no call of another session fails.
func TestSessionRestoreUnderLoad(t *testing.T) {
	if os.Getenv("BATON_BACKUP") == "" {
		t.Skip("needs an S3 server: make test-backup")
	}
	ctx, store := t.Context(), startStore(t)
	c := startEncrypting(t, "--set", "backup-to="+location, "--set", "backup-endpoint="+store.endpoint)
	awaitShipped(t, c)
	createLargeSession(ctx, t, c, "large")
	created, want := time.Now(), hashExport(t, "large")
	awaitShipped(t, c)
	var rehearsed rehearsal.Counts
	rig.Must(t, runBaton(&rehearsed, "snapshot", "verify", "--restore", location, "--backup-endpoint", store.endpoint))
	if rehearsed.Sessions != 1 || rehearsed.Items != sessionMB*itemsInPage || rehearsed.Bytes != rehearsed.Items*itemBytes {
		t.Errorf("a rehearsal has read %+v", rehearsed)
	}
	rig.Must(t, runBaton(nil, "session", "close", "large"))

	l := startLoad(t, c)
	l.measureBaseline()
	l.measureBaton("session", "restore", "large", "--at", created.Format(time.RFC3339Nano))
	if hashExport(t, "large") != want {
		t.Error("the restored session has other content")
	}
	rig.Must(t, runBaton(nil, "verify"))
}

// TestBackupCost prints the memory and the latencies during an encrypted backup of BATON_BACKUP_MB megabytes, and during
// the restore of one session from it.
func TestBackupCost(t *testing.T) {
	mb, _ := strconv.Atoi(os.Getenv("BATON_BACKUP_MB"))
	if mb == 0 {
		t.Skip("make build; BATON_BACKUP_MB=2000 go test -v -timeout 1h -run TestBackupCost ./test/backup")
	}
	c, file := startEncrypting(t), filepath.Join(t.TempDir(), "all.snap")
	for i := 0; i*sessionMB < mb; i++ {
		createLargeSession(t.Context(), t, c, fmt.Sprint("large-", i))
	}
	l := startLoad(t, c)
	l.measureBaseline()
	l.measureBaton("snapshot", "save", file)
	l.measureBaseline()
	l.measureBaton("session", "restore", "large-0", "--as", "copy", "--from", file)
	l.measureBaseline()
}
