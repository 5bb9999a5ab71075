package pki

import (
	"path/filepath"
	"testing"

	"github.com/baton-cluster/baton/test/rig"
)

// TestOnlyANewAuthorityIsShared: InitShared can be repeated, and does not begin to share an
// authority that an operator has created.
func TestOnlyANewAuthorityIsShared(t *testing.T) {
	fresh, own := t.TempDir(), t.TempDir()
	rig.Must(t, Init(own))
	for dir, shared := range map[string]bool{fresh: true, own: false} {
		rig.Must(t, InitShared(dir, "n1", ""))
		rig.Must(t, InitShared(dir, "n1", ""))
		_, err := Load(dir, "n1")
		rig.Must(t, err)
		if key, err := SharedKey(dir); err != nil || (key != nil) != shared {
			t.Errorf("shared is %v, but the key has %d bytes: %v", shared, len(key), err)
		}
	}
}

// TestIssueInto: the directory serves a node and an operator, but cannot issue certificates.
func TestIssueInto(t *testing.T) {
	dir, out := t.TempDir(), filepath.Join(t.TempDir(), "pki")
	rig.Must(t, Init(dir))
	for range 2 {
		rig.Must(t, IssueInto(dir, out, "n1", nil))
	}
	_, err := Load(out, "n1")
	rig.Must(t, err)
	_, err = LoadAdmin(out)
	rig.Must(t, err)
	if CanSign(out) || Enrolled(dir, "n1") {
		t.Error("the authority's key was copied, or its directory was changed")
	}
	if err := IssueInto(dir, dir, "n1", nil); KindOf(err) != Exists {
		t.Errorf("into the authority's directory: %v", err)
	}
}
