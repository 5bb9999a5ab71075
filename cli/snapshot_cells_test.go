package cli

import (
	"bytes"
	"encoding/hex"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/baton-cluster/baton/backup"
	"github.com/baton-cluster/baton/fsm"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/pki"
	"github.com/baton-cluster/baton/store"
)

// TestRestoreChoosesACell: there is an archive of the cells first and b, and a later file of b alone.
func TestRestoreChoosesACell(t *testing.T) {
	dir, certs, id := t.TempDir(), filepath.Join(t.TempDir(), "pki"), bytes.Repeat([]byte{7}, wire.IDBytes)
	if err := errors.Join(pki.Init(certs), pki.Issue(certs, "n1", []string{"127.0.0.1"})); err != nil {
		t.Fatal(err)
	}
	save := func(s *store.Store, at int64, cmds ...*wire.Command) backup.Info {
		s.Apply(s.Index()+1, &wire.Entry{Commands: cmds})
		var file bytes.Buffer
		part := s.Snapshot().Part()
		info := backup.Info{Time: time.Unix(at, 0), ClusterID: hex.EncodeToString(id), Index: s.Index(), Cell: part.Cell, Sum: part.Sum}
		err := errors.Join(fsm.WriteSnapshot(&file, s.Snapshot()), os.WriteFile(filepath.Join(dir, info.Name()), file.Bytes(), 0o600))
		if err != nil {
			t.Fatal(err)
		}
		info.Bytes = int64(file.Len())
		return info
	}
	begin := func(cell *wire.NewCell) *wire.Command {
		return &wire.Command{
			Kind: &wire.Command_InitCluster{InitCluster: &wire.InitCluster{ClusterId: id, FeatureLevel: wire.FeatureLevel, Cell: cell}},
		}
	}
	first, b := store.New(), store.New()
	set := backup.Set{
		save(first, 1000, begin(nil), &wire.Command{Kind: &wire.Command_AddCell{AddCell: &wire.AddCell{Name: "b", LogId: id}}}),
		save(b, 1000, begin(&wire.NewCell{Id: 1, Name: "b", LogId: id})),
	}
	later := save(
		b,
		2000,
		&wire.Command{Kind: &wire.Command_CopyRoster{CopyRoster: &wire.CopyRoster{Records: []*wire.CellRecord{first.Cells().Record(0)}}}},
	)
	var packed bytes.Buffer
	openFile := func(info backup.Info) (io.ReadCloser, error) { return os.Open(filepath.Join(dir, info.Name())) }
	both := filepath.Join(dir, "both.tar")
	onlyB := filepath.Join(dir, later.Name())
	if err := errors.Join(backup.WriteArchive(&packed, set, openFile), os.WriteFile(both, packed.Bytes(), 0o600)); err != nil {
		t.Fatal(err)
	}

	d := &disaster{t: t}
	out := d.run(exitOK, "snapshot", "verify", both).stdout
	if !strings.Contains(out, "first\nslots        0-4095\n") ||
		!strings.Contains(out, "b\nslots        none\n") ||
		!strings.Contains(out, "is complete: 2 cells") {
		t.Errorf("verify prints:\n%s", out)
	}
	restore := func(source, flags string) result {
		args := []string{"snapshot", "restore", source, "--json", "--name", "n1", "--pki", certs, "--data", t.TempDir()}
		return runBaton(nil, "", append(args, strings.Fields("--mgmt-addr 127.0.0.1:1 "+flags)...)...)
	}
	own, restored := hex.EncodeToString(id), restore(both, "").fields(t)["cluster_id"].(string)
	for _, c := range []struct {
		source, flags string
		ok            bool
		want          string
	}{
		{both, "--cell b --cluster-id " + restored, true, `"b"`},
		{onlyB, "--cell b --cluster-id " + own, true, `"b"`},
		{onlyB, "--cell first --empty --cluster-id " + own, true, `"first"`},
		{both, "--cell b", false, "--cluster-id " + own},
		{both, "--cell c --cluster-id " + own, false, "unknown_cell"},
		{both, "--cell b --cluster-id " + strings.Repeat("ab", wire.IDBytes), false, "wrong_cluster"},
		{dir, "", false, "name its file"},
	} {
		if r := restore(c.source, c.flags); (r.code == exitOK) != c.ok || !strings.Contains(r.stdout+r.stderr, c.want) {
			t.Errorf("restore %s %s: exit code %d, want %q in\n%s%s", c.source, c.flags, r.code, c.want, r.stdout, r.stderr)
		}
	}
}
