package pki

import (
	"bytes"
	"crypto/rand"
	"os"
	"slices"
	"testing"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/test/rig"
)

// TestReplaceClusterKey: at each step of a replacement, nodes that were restarted and nodes that
// were not share what is derived from cluster.key. In the end the former key opens nothing new.
func TestReplaceClusterKey(t *testing.T) {
	dir := newCluster(t)
	start := func() *Identity { return must1(Load(dir, "n1")) }
	hear := func(step string, want bool, a, b *Identity) {
		t.Helper()
		accepts := func(a, b *Identity) bool {
			return slices.ContainsFunc(a.ClusterKeys("gossip"), func(k []byte) bool { return bytes.Equal(k, b.ClusterKeys("gossip")[0]) })
		}
		if accepts(a, b) != want || accepts(b, a) != want {
			t.Errorf("%s: the nodes hear each other: %v, %v, want %v", step, accepts(a, b), accepts(b, a), want)
		}
	}
	thief := start()
	former := start()
	rig.Must(t, Replace(dir))
	both := start()
	hear("one node was restarted", true, former, both)
	for _, pair := range [][2]*Identity{{former, both}, {both, former}} {
		if pair[0].ReadPass(pair[1].SignPass("s", nil, nil), "s", nil) == nil {
			t.Error("a listener is refused after it has moved")
		}
		mustRing(t, pair[0], keyRows(t, pair[1], 1))
	}
	listener := both.SignPass("s", nil, nil)

	rig.Must(t, Renew(dir))
	other := start()
	hear("one node has its new certificate", true, other, both)
	if changed, err := both.Refresh(); !changed || err != nil {
		t.Fatal(changed, err)
	}
	if !slices.EqualFunc(both.keysOfPasses(), both.ClusterKeys("passes"), bytes.Equal) {
		t.Error("the keys of passes are those from before the refresh")
	}
	rows := keyRows(t, both, 1)

	rig.Must(t, Finish(dir))
	last := start()
	hear("one node was restarted after the end", true, both, last)
	hear("the end", false, last, thief)
	if last.ReadPass(listener, "s", nil) == nil || last.ReadPass(thief.SignPass("s", nil, nil), "s", nil) != nil {
		t.Error("a listener is refused, or the former key admits one")
	}
	if !mustRing(t, last, rows).Former() || mustRing(t, both, rows).Former() {
		t.Error("a ring under the former key needs a new generation at the end, not before")
	}
	root, err := last.NewRoot(ringCluster, 2, rand.Reader)
	rig.Must(t, err)
	rows = append(rows, &wire.KeyGeneration{Generation: 2, Root: root, Kinds: wire.KeyKindsAll})
	if mustRing(t, last, rows).Former() || mustRing(t, both, rows).Former() {
		t.Error("the new generation is under the former key")
	}
	if _, err := thief.OpenRing(ringCluster, rows); wire.CodeOf(err) != wire.Code_KEYS_UNREADABLE {
		t.Errorf("the former key opens the new generation: %v", err)
	}
	if !bytes.Equal(last.FirstKey("gossip"), thief.ClusterKey("gossip")) {
		t.Error("the nodes do not find each other by their first key")
	}
	rig.Must(t, Replace(dir)) // and once more
	hear("the second replacement", true, last, start())
}

// TestClusterKeyHalfCopied: ca.crt and cluster.key reach a node one after the other.
func TestClusterKeyHalfCopied(t *testing.T) {
	dir := newCluster(t)
	old := map[string][]byte{}
	for _, f := range []string{"ca.crt", "cluster.key", "ca.key"} {
		old[f] = must1(os.ReadFile(dir + "/" + f))
	}
	rig.Must(t, Replace(dir))
	secrets := must1(os.ReadFile(dir + "/cluster.key"))
	rig.Must(t, os.WriteFile(dir+"/cluster.key", old["cluster.key"], 0o600))
	_, err := Load(dir, "n1")
	wantKind(t, err, Mismatched)

	// This is also what is left if Replace is interrupted.
	rig.Must(t, os.WriteFile(dir+"/cluster.key", secrets, 0o600))
	rig.Must(t, os.WriteFile(dir+"/ca.crt", old["ca.crt"], 0o600))
	rig.Must(t, os.WriteFile(dir+"/ca.key", old["ca.key"], 0o600))
	if keys := must1(Load(dir, "n1")).ClusterKeys("gossip"); len(keys) != 1 {
		t.Errorf("%d keys are in force without an authority", len(keys)-1)
	}
	rig.Must(t, Replace(dir))
	if keys := must1(Load(dir, "n1")).ClusterKeys("gossip"); len(keys) != 2 {
		t.Errorf("%d keys are in force", len(keys))
	}
}
