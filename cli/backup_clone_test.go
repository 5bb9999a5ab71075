package cli

import (
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/baton-cluster/baton/test/rig"
)

// clonedNode is a single node with a backup, whose data directory "original" was copied to "copy" while the cart had the
// name Lovelace. The original has since stored the name Babbage, and has stopped.
type clonedNode struct {
	t    *testing.T
	node machine
}

func newClonedNode(t *testing.T) clonedNode {
	if runtime.GOOS != "linux" {
		t.Skip("a node recognizes a copied directory only on Linux")
	}
	t.Chdir(t.TempDir())
	c := clonedNode{t, newMachine(t)}
	m, stop := c.start("original")
	m.expect(t, exitOK, "settings set backup-interval=1s backup-encrypt-to=none backup-to="+c.path("backups"))
	m.expect(t, exitOK, "session open --id cart")
	m.expect(t, exitOK, "session put cart name Lovelace")
	stop()
	c.run("cp", "-a", "original", "copy")
	m, stop = c.start("original")
	m.expect(t, exitOK, "session put cart name Babbage")
	stop()
	return c
}

func (c clonedNode) start(dir string) (m machine, stop func()) {
	m, stop = startForCommands(c.t, c.node, "--init", "--name", "n1", "--data", dir)
	delete(m, "BATON_BACKUP_KEY_FILE")
	m["BATON_DATA"] = dir
	return m, stop
}

func (c clonedNode) run(program string, args ...string) {
	rig.Must(c.t, exec.Command(program, args...).Run())
}

func (c clonedNode) path(name string) string {
	path, err := filepath.Abs(name)
	rig.Must(c.t, err)
	return path
}

func (c clonedNode) backupFiles() []string {
	files, err := filepath.Glob("backups/baton-chain.*")
	rig.Must(c.t, err)
	return slices.DeleteFunc(files, func(name string) bool { return strings.Contains(name, "other-history") })
}

func (c clonedNode) awaitHalt(m machine, advice string) {
	rig.Eventually(c.t, "the halt", func() bool {
		return runBaton(m, "", "status", "--json").hasAll([]string{`"healthy":false`, `"halted":true`, advice})
	})
}

// checkBackupIsUntouched ends by giving the running node a target of its own.
func (c clonedNode) checkBackupIsUntouched(m machine, files []string) {
	m.expect(c.t, exitRefused, "snapshot resume", "another history")
	m.expect(c.t, exitOK, "settings set backup-to="+c.path("own"))
	m.await(c.t, "status", "no write is waiting")
	m.expect(c.t, exitOK, "export --from own", "Hopper")
	m.expect(c.t, exitOK, "export --from backups", "Babbage", "a second history")
	if now := c.backupFiles(); !slices.Equal(now, files) {
		c.t.Errorf("the backup had %q, and has %q", files, now)
	}
}

func TestCloneLeavesTheBackupOfItsOriginalAlone(t *testing.T) {
	c := newClonedNode(t)
	files := c.backupFiles()
	m, _ := c.start("copy")
	m.expect(t, exitOK, "session put cart name Hopper")
	c.awaitHalt(m, "baton snapshot resume")
	for _, target := range []string{c.path("other"), c.path("backups")} {
		m.expect(t, exitOK, "settings set backup-to=none")
		m.expect(t, exitOK, "settings set backup-to="+target)
		c.awaitHalt(m, "baton snapshot resume")
	}
	m.expect(t, exitFailed, "snapshot resume", "another history") // the operator is wrong
	c.checkBackupIsUntouched(m, files)
}

// A rollback of a whole disk keeps the inodes, so the node cannot know of it.
func TestRolledBackNodeLeavesItsBackupAlone(t *testing.T) {
	c := newClonedNode(t)
	files := c.backupFiles()
	rig.Must(t, os.Rename("original/lock", "copy/lock"))
	m, stop := c.start("copy")
	m.expect(t, exitOK, "session put cart name Hopper")
	c.awaitHalt(m, "another history")
	stop()
	m, _ = c.start("copy")
	c.checkBackupIsUntouched(m, files)
}

func TestMovedNodeResumesItsBackup(t *testing.T) {
	c := newClonedNode(t)
	c.run("cp", "-a", "original", "moved")
	m, stop := c.start("moved")
	m.expect(t, exitOK, "session put cart name Hopper")
	stop()
	m, stop = c.start("moved")
	c.awaitHalt(m, "baton snapshot resume")
	m.expect(t, exitOK, "snapshot resume", "the backup goes on")
	m.expect(t, exitOK, "export --from backups", "Hopper")
	stop()
	m, _ = c.start("moved")
	m.await(t, "status", "no write is waiting")
	m.expect(t, exitOK, "snapshot verify backups --live")
}

func TestNodeThatWasRecoveredFromACopyIsNone(t *testing.T) {
	c := newClonedNode(t)
	c.node.expect(t, exitOK, "recover --data copy --pki copy/pki --yes")
	m, _ := c.start("copy")
	m.await(t, "status", "no write is waiting")
}
