package cli

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/baton-cluster/baton/test/rig"
)

// P7: neither a restore nor an import lets anybody back in.
func TestWhatWasWithdrawnStaysWithdrawn(t *testing.T) {
	t.Chdir(t.TempDir())
	dir, err := filepath.Abs("backups")
	rig.Must(t, err)
	m, stop := startForCommands(t, newMachine(t), "--init", "--name", "n1", "--set", "target-voters=1")
	m.expect(t, exitOK, "snapshot keygen key")
	m.expect(t, exitRefused, "settings set backup-to="+dir, "backups need a key")
	m.expect(t, exitOK, "settings set backup-interval=1s backup-encrypt-to=none backup-to="+dir)
	for _, line := range []string{"token create leaked", "token create shop", "session open --id cart"} {
		m.expect(t, exitOK, line)
	}
	m.await(t, "status", "no write is waiting")
	before := markMoment(t)
	for _, line := range []string{
		"token revoke leaked", "token revoke shop", "clients disconnect eve", "clients disconnect bob --session cart",
		"clients disconnect cy", "clients allow cy", "settings set web-origins=https://shop.example.com",
	} {
		m.expect(t, exitOK, line)
	}
	m.expect(t, exitUsage, "settings set auth-user-claim=email", "voids their revocations")
	rig.Must(t, os.WriteFile("export", []byte(m.expect(t, exitOK, "export").stdout), 0o600))
	m.await(t, "status", "no write is waiting")
	stop()

	wantRevoked := func(m machine) {
		t.Helper()
		if out := m.expect(t, exitOK, "clients revocations", "eve", "bob").stdout; strings.Contains(out, "cy") {
			t.Errorf("a revocation that was lifted is back:\n%s", out)
		}
	}
	imported, stop := startForCommands(t, newMachine(t), "--init", "--name", "n1")
	imported.expect(t, exitOK, "import export")
	wantRevoked(imported)
	stop()

	staging := newMachine(t)
	staging["BATON_MGMT_ADDR"], staging["BATON_DATA"] = rig.FreeAddr(t), t.TempDir()
	staging.expect(
		t,
		exitOK,
		"snapshot restore backups --init --name n1 --no-backups --access restored --without-revocation token:shop --at "+before,
	)
	staging, stop = startForCommands(t, staging, "--init", "--name", "n1")
	if out := staging.expect(t, exitOK, "token list").stdout; strings.Contains(out, "shop") {
		t.Errorf("a copy has the tokens of its original:\n%s", out)
	}
	stop()

	node := newMachine(t)
	node["BATON_MGMT_ADDR"], node["BATON_DATA"] = rig.FreeAddr(t), t.TempDir()
	restore := "snapshot restore backups --init --name n1 --at " + before
	node.expect(t, exitRefused, restore, "web-origins", "--access")
	node.expect(t, exitOK, restore+" --access latest --without-revocation token:shop", "applied", "left out", "lifted")
	m, _ = startForCommands(t, node, "--join", node["BATON_MGMT_ADDR"], "--name", "n1")
	m.expect(t, exitOK, "settings set target-voters=3")
	m.await(t, "status --json", `"nodes_missing":2`)
	m.await(t, "settings", "https://shop.example.com")
	wantRevoked(m)
	if out := m.expect(t, exitOK, "token list", "shop").stdout; strings.Contains(out, "leaked") {
		t.Errorf("a revoked token is back:\n%s", out)
	}

	// The former cluster's backup keeps what the new one erases.
	m.await(t, "status", "no write is waiting", "snapshot delete")
	erased := m.expect(t, exitOK, "erase", "NOT complete").stdout
	remove := regexp.MustCompile(`snapshot delete \S+`).FindString(erased)
	m.expect(t, exitUsage, remove, "can be restored afterwards", "--yes")
	m.expect(t, exitOK, remove+" --yes")
	m.expect(t, exitOK, "erase --json", `"complete":true`)
	m.expect(t, exitOK, "snapshot verify backups", "verified")
}
