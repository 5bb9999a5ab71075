package pki

import (
	"os"
	"strings"
	"testing"

	"github.com/baton-cluster/baton/test/rig"
)

// TestReplace goes through the replacement of an authority as an operator does, with a stolen
// node key. Nodes that were restarted reach those that were not yet, and in the end the thief
// reaches none.
func TestReplace(t *testing.T) {
	dir := newCluster(t)
	start := func(name string) *Identity { return must1(Load(dir, name)) }
	const peer = "baton-peer/1"
	connect := func(step string, want bool, a, b *Identity) {
		t.Helper()
		for _, pair := range [][2]*Identity{{a, b}, {b, a}} {
			_, serverErr, clientErr := shake(t, pair[0].PeerServer(peer), pair[1].PeerClient(peer))
			if ok := serverErr == nil && clientErr == nil; ok != want {
				t.Errorf("%s: connected: %v (%v, %v), want %v", step, ok, serverErr, clientErr, want)
			}
		}
	}
	n2, thief := start("n2"), start("n2")
	stolen := must1(LoadAdmin(dir))

	rig.Must(t, Replace(dir))
	wantKind(t, Replace(dir), Exists)
	wantKind(t, Finish(dir), Mismatched) // all certificates are of the former authority
	if CanSign(dir) {
		t.Error("a node could join that trusts one authority only")
	}
	n1 := start("n1")
	connect("n1 was restarted", true, n1, n2)
	n2 = start("n2")

	rig.Must(t, os.Remove(dir+"/n2.crt"))
	rig.Must(t, os.Remove(dir+"/n2.key"))
	rig.Must(t, Issue(dir, "n2", nil))
	wantKind(t, Issue(dir, "admin", nil), Exists)
	rig.Must(t, os.Remove(dir+"/admin.crt"))
	rig.Must(t, os.Remove(dir+"/admin.key"))
	rig.Must(t, Issue(dir, "admin", nil))
	rig.Must(t, Renew(dir))
	if changed, err := n1.Refresh(); !changed || err != nil {
		t.Fatalf("the certificate was not taken up: %v, %v", changed, err)
	}
	connect("n1 has a certificate of the new authority", true, n1, n2)
	client, err := LoadClient(dir)
	rig.Must(t, err)

	rig.Must(t, Finish(dir))
	n1, n2 = start("n1"), start("n2")
	connect("the former authority is dropped", true, n1, n2)
	connect("a stolen key", false, n1, thief)
	for admin, want := range map[*Identity]bool{must1(LoadAdmin(dir)): true, stolen: false} {
		if _, serverErr, _ := shake(t, n1.PeerServer(alpnAdmin), admin.PeerClient(alpnAdmin)); (serverErr == nil) != want {
			t.Errorf("an operator is accepted: %v (%v), want %v", !want, serverErr, want)
		}
	}
	ring, err := n1.OpenRing(nil, nil)
	rig.Must(t, err)
	if _, serverErr, clientErr := shake(t, n1.UserServer(ring, alpnUser).Config(), client); serverErr != nil || clientErr != nil {
		t.Errorf("a client that was started with both authorities: %v, %v", serverErr, clientErr)
	}
	if !CanSign(dir) {
		t.Error("no node can join any more")
	}
}

// TestReplaceInterrupted: the process dies after it has written ca.crt. The former authority
// goes on signing, and the replacement can be given up.
func TestReplaceInterrupted(t *testing.T) {
	dir := newCluster(t)
	n1 := must1(Load(dir, "n1"))
	key := must1(os.ReadFile(dir + "/ca.key"))
	rig.Must(t, Replace(dir))
	rig.Must(t, os.WriteFile(dir+"/ca.key", key, 0o600))
	rig.Must(t, Renew(dir))
	if changed, err := n1.Refresh(); !changed || err != nil {
		t.Errorf("a certificate of the former authority: %v, %v", changed, err)
	}
	rig.Must(t, Finish(dir))
	rig.Must(t, Replace(dir))
}

// TestFinishOnANode: a node that issues certificates for join tokens still has the former key. To
// finish there would drop the new authority.
func TestFinishOnANode(t *testing.T) {
	dir := newCluster(t)
	key := must1(os.ReadFile(dir + "/ca.key"))
	rig.Must(t, Replace(dir))
	rig.Must(t, Renew(dir))
	rig.Must(t, os.WriteFile(dir+"/ca.key", key, 0o600))
	err := Finish(dir)
	wantKind(t, err, Mismatched)
	if !strings.Contains(err.Error(), "finish where `baton pki replace` was run") {
		t.Error(err)
	}
}
