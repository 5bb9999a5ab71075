package pki

import (
	"slices"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/wire"
)

// TestPass: every node of a cluster reads a pass that another has signed, unchanged and only for
// its session and instance.
func TestPass(t *testing.T) {
	_, n1, n2 := twoNodes(t)
	grant := &wire.Grant{Identity: "ada", Requested: wire.Permission_PERMISSION_LISTEN}
	pass := n1.SignPass("s", []byte("one"), grant)
	if got := n2.ReadPass(pass, "s", []byte("one")); !proto.Equal(got, grant) {
		t.Errorf("the pass holds %v, want %v", got, grant)
	}
	if n2.ReadPass(pass, "s", []byte("two")) != nil || n2.ReadPass(pass, "so", []byte("ne")) != nil {
		t.Error("the pass is accepted for another client")
	}
	for i := range pass {
		changed := slices.Clone(pass)
		changed[i] ^= 2
		if n2.ReadPass(changed, "s", []byte("one")) != nil || n2.ReadPass(pass[:i], "s", []byte("one")) != nil {
			t.Errorf("a pass that is changed or cut at byte %d is accepted", i)
		}
	}
}
