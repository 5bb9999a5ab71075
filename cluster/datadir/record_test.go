package datadir

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/baton-cluster/baton/internal/wire"
)

// Nodes that have neither voted nor joined may correct a mistyped name.
func TestRecordKeepsItsCell(t *testing.T) {
	r := &Record{dir: t.TempDir()}
	for _, step := range [][2]string{{"typo", "typo"}, {"first", ""}, {"b", "b"}, {"", "b"}} {
		if err := r.SetCell(step[0]); err != nil || r.Cell() != step[1] {
			t.Fatalf("SetCell(%q): cell %q, %v", step[0], r.Cell(), err)
		}
	}
	id := make([]byte, wire.IDBytes)
	if err := r.SetCluster(id, []byte("one")); err != nil {
		t.Fatal(err)
	}
	r, err := OpenRecord(r.dir)
	if err != nil || r.Cell() != "b" || string(r.GroupID()) != string(id)+"one" {
		t.Fatalf("%+v, %v", r, err)
	}
	if err := r.SetCell("c"); wire.CodeOf(err) != wire.Code_BAD_REQUEST {
		t.Errorf("another cell: %v", err)
	}
	if err := r.SetCluster(id, []byte("two")); wire.CodeOf(err) != wire.Code_WRONG_CLUSTER {
		t.Errorf("another log: %v", err)
	}
}

func TestRecordKeepsOneCluster(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	r, err := OpenRecord(dir)
	if err != nil {
		t.Fatal(err)
	}
	one, two := []byte("0123456789abcdef"), []byte("fedcba9876543210")
	if err := r.SetCluster(one, nil); err != nil {
		t.Fatal(err)
	}
	if err := r.SetCluster(two, nil); wire.CodeOf(err) != wire.Code_WRONG_CLUSTER {
		t.Errorf("%v", err)
	}
	again, err := OpenRecord(dir)
	if err != nil || string(again.ClusterID()) != string(one) {
		t.Errorf("%v", err)
	}
	write(t, dir+"/"+RecordFile, []byte(`{"cluster_id":"zz"}`))
	if _, err := OpenRecord(dir); wire.CodeOf(err) != wire.Code_INTERNAL {
		t.Errorf("%v", err)
	}
}

// FuzzSmallFiles: the files beside raft's own, whatever is in them, are read or
// refused with a typed error, and what is read is of the form that it must have.
func FuzzSmallFiles(f *testing.F) {
	f.Add([]byte(`{"id":"0123456789abcdef","name":"n1"}`))
	f.Add(fmt.Appendf(nil, `{"id":"0123456789abcdef","name":"n1","format":%d}`, dirFormat))
	f.Add([]byte(`{"cluster_id":"00112233445566778899aabbccddeeff","member":true,"left":true}`))
	f.Add([]byte(`{"boot":"b","device":1,"inode":2}`))
	f.Add([]byte(`{"pledged_to":"x","pledged_servers":["a","b"]}`))
	f.Fuzz(func(t *testing.T, data []byte) {
		dir := t.TempDir()
		for _, name := range []string{NodeFile, RecordFile, placeFile} {
			write(t, filepath.Join(dir, name), data)
		}
		typed := func(err error) {
			if e := (*wire.Error)(nil); err != nil && !errors.As(err, &e) {
				t.Fatalf("not typed: %v", err)
			}
		}
		l, err := LockDir(dir)
		if wire.CodeOf(err) == wire.Code_WRONG_VERSION {
			return
		}
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = l.Close() }()
		id, err := l.LoadOrCreateIdentity("n1")
		typed(err)
		if err == nil && (!idPattern.MatchString(id.ID) || id.Name != "n1") {
			t.Fatalf("identity %+v", id)
		}
		_, err = l.WasCopied()
		typed(err)
		r, err := OpenRecord(dir)
		typed(err)
		if err == nil && r.ClusterID() != nil && len(r.ClusterID()) != wire.IDBytes {
			t.Fatalf("cluster id %x", r.ClusterID())
		}
	})
}

func write(t *testing.T, path string, data []byte) {
	t.Helper()
	if err := os.WriteFile(path, data, 0o600); err != nil {
		t.Fatal(err)
	}
}

func TestRefusesAnotherFormat(t *testing.T) {
	dir := t.TempDir()
	if err := writeCheckedJSON(dir, NodeFile, &Identity{ID: NewNodeID(), Name: "n1", Format: dirFormat + 1}); err != nil {
		t.Fatal(err)
	}
	if _, err := LockDir(dir); wire.CodeOf(err) != wire.Code_WRONG_VERSION {
		t.Errorf("got %v, want wrong_version", err)
	}
}
