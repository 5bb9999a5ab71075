package cli

import (
	"testing"

	"github.com/baton-cluster/baton/server"
	"github.com/baton-cluster/baton/test/rig/testcluster"
)

// TestSessionNeedsOneManagementPort: as with kubectl port-forward, the nodes' user ports cannot be reached.
func TestSessionNeedsOneManagementPort(t *testing.T) {
	c := testcluster.Start(t, testcluster.Options{Edit: func(_ int, cfg *server.Config) { cfg.AdvertiseUser = "127.0.0.1:1" }})
	m := machine{"BATON_ADDR": c.Mgmt[0], "BATON_PKI": c.PKI, "BATON_TIMEOUT": "1m"}
	m.expect(t, exitOK, "session open --id cart --node n2 --identity ada --ttl never", "owner n2")
	m.expect(t, exitRefused, "session open --id cart --json", "session_exists")
	m.expect(t, exitRefused, "session open --node n9 --json", "unknown_worker")
	m.expect(t, exitOK, "session put cart colour red")
	m.expect(t, exitOK, "session get cart colour", "red")
	m.expect(t, exitOK, "session delete cart colour --json", `"found":true`)
	m.expect(t, exitOK, "session call cart echo 7 --query --json", `"reply":7`)
	m.expect(t, exitRefused, "session call cart kv.push 7 --query --json", "not_read_only")
	m.expect(t, exitOK, "session show cart --json", `"act":"call","detail":"kv.put","by":"admin"`, `"act":"query"`, `"ada"`)
	m.expect(t, exitOK, "session close cart")
	m.expect(t, exitRefused, "session put cart colour red --json", "session_closed")
}
