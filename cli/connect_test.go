package cli

import (
	"slices"
	"testing"
	"time"

	"github.com/baton-cluster/baton/test/rig"
)

// TestOpenTokenWithoutQuorum: a command goes on without a token only if no node answers. Otherwise it
// would report missing credentials in an outage.
func TestOpenTokenWithoutQuorum(t *testing.T) {
	t.Parallel()
	cmd := soleNode(t)
	valueOf := func(flag string) *string { return &cmd.Args[slices.Index(cmd.Args, flag)+1] }
	*valueOf("--bootstrap-expect") = "3"
	cmd.Args = append(cmd.Args, "--join", *valueOf("--mgmt-addr"))
	u := clientFlags{clusterFlags: clusterFlags{addrs: []string{*valueOf("--mgmt-addr")}, pki: *valueOf("--pki"), timeout: time.Minute}}
	if token, err := u.createOpenToken(t.Context(), "cart"); token != nil || err != nil {
		t.Errorf("without a node: %q, %v", token, err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	defer cmd.Wait()
	defer cmd.Process.Kill()
	rig.Eventually(t, "the node reports that it has no quorum", func() bool {
		_, err := u.createOpenToken(t.Context(), "cart")
		return exitCode(err) == exitNoCluster
	})
}
