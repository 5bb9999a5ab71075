package cli

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/baton-cluster/baton/backup/archive"
	"github.com/baton-cluster/baton/test/rig"
)

// startForCommands starts a node, and returns a machine whose commands reach it.
func startForCommands(t *testing.T, node machine, args ...string) (m machine, stop func()) {
	out, stop := node.start(t, args...)
	nextField(t, out, "mgmt_addr")
	return machine{"XDG_STATE_HOME": node["XDG_STATE_HOME"], "BATON_TIMEOUT": "1m", "BATON_BACKUP_KEY_FILE": "key"}, stop
}

// markMoment returns the present millisecond, once it has passed.
func markMoment(t *testing.T) string {
	now := archive.TimeOf(time.Now().UnixMicro())
	rig.Eventually(t, "the next millisecond", func() bool { return time.Since(now) > time.Millisecond })
	return archive.FormatTime(now)
}

// TestContinuousBackup follows the pages for operators: the policy, a session and the cluster at a moment, and a verification.
func TestContinuousBackup(t *testing.T) {
	t.Chdir(t.TempDir())
	dir, err := filepath.Abs("backups")
	rig.Must(t, err)
	node := newMachine(t)
	m, stop := startForCommands(t, node, "--init", "--name", "n1")
	public := strings.TrimSpace(m.expect(t, exitOK, "snapshot keygen key").stdout)
	m.expect(t, exitUsage, "settings set backup-to=backups", "absolute")
	m.expect(t, exitUsage, "settings set backup-encrypt-to=")
	m.expect(t, exitRefused, "settings set backup-interval=1h", "from 1s to 1m")
	m.expect(t, exitRefused, "settings set backup-encrypt-to=none backup-to=/dev/null/backups", "cannot use the target")
	m.expect(t, exitOK, "settings set backup-interval=1s backup-retain=30d backup-to="+dir+" backup-encrypt-to="+public, "30d", public)
	m.expect(t, exitOK, "snapshot save b.snap", "encrypted by the nodes")
	m.await(t, "status", "encrypted backups every 1s", "no write is waiting")

	m.expect(t, exitOK, "token create shop")
	m.expect(t, exitOK, "session open --id cart")
	m.expect(t, exitOK, "session put cart name Lovelace")
	before := markMoment(t)
	m.expect(t, exitOK, "session put cart name Babbage")
	m.expect(t, exitOK, "token revoke shop")
	m.expect(t, exitRefused, "session restore cart --overwrite --at 2001-01-01T00:00:00Z", "cannot restore 2001", "it has the moments from")
	m.expect(t, exitRefused, "session restore cart --overwrite --at 2101-01-01T00:00:00Z", "cannot restore 2101")
	restored := m.expect(t, exitOK, "session restore cart --overwrite --at "+before, "read ", "reached", "--from-cluster")
	m.expect(t, exitOK, "export --session cart", "Lovelace")
	m.expect(t, exitOK, regexp.MustCompile(`to undo: \S+ (.*)`).FindStringSubmatch(restored.stdout)[1])
	m.expect(t, exitOK, "export --session cart", "Babbage")

	m.await(t, "status", "no write is waiting")
	m.expect(t, exitOK, "session restore cart --as idle --at "+markMoment(t))
	m.await(t, "status", "no write is waiting")
	m.expect(t, exitOK, "snapshot verify backups --live", "cell first: verified")
	segments, _ := filepath.Glob("backups/*.seg")
	last := segments[len(segments)-1]
	rig.Must(t, os.Rename(last, "last"))
	m.expect(t, exitViolation, "snapshot verify backups --live", "the end of the backup is missing")
	m.expect(t, exitRefused, "session restore cart --overwrite --at "+before, "could not be undone", "--no-undo")
	rig.Must(t, os.WriteFile(last, []byte("cut short"), 0o600))
	m.expect(t, exitRefused, "session restore cart --overwrite --at "+before, "could not be undone")
	rig.Must(t, os.Rename("last", last))
	stop()

	const restore = "snapshot restore backups --init --name n1 --mgmt-addr 127.0.0.1:1 --data "
	m.expect(t, exitOK, restore+"early --at "+before, "reached", `the API token "shop" was revoked`, "will write its backups to "+dir)
	m.expect(t, exitOK, "export --session cart --from backups --at "+before, "Lovelace")
	if out := m.expect(t, exitOK, restore+"copy --no-backups", "sessions     2").stdout; strings.Contains(out, dir+". If") {
		t.Errorf("a copy writes backups:\n%s", out)
	}
	rig.Must(t, os.Remove(segments[len(segments)-2]))
	m.expect(t, exitRefused, restore+"broken", "a segment is missing")
	m.expect(t, exitViolation, "snapshot verify backups", "a segment is missing", "cannot be restored")
	m.expect(t, exitOK, "snapshot list backups", "lost files follow")
}

// TestDamagedBackup: a new base ends the effect of a damaged file, and a verification can then accept the hole.
func TestDamagedBackup(t *testing.T) {
	t.Chdir(t.TempDir())
	dir, err := filepath.Abs("backups")
	rig.Must(t, err)
	m, _ := startForCommands(t, newMachine(t), "--init", "--name", "n1")
	m.expect(t, exitOK, "snapshot keygen key")
	m.expect(t, exitRefused, "snapshot base", "uploads no backups")
	rig.Must(t, os.MkdirAll("taken", 0o700))
	rig.Must(t, os.WriteFile("taken/baton-mark.0123456789abcdef", nil, 0o600))
	m.expect(
		t,
		exitRefused,
		"settings set backup-encrypt-to=none backup-to="+filepath.Join(filepath.Dir(dir), "taken"),
		"its own directory",
	)
	m.expect(t, exitOK, "settings set backup-interval=1s backup-encrypt-to=none backup-to="+dir)
	m.await(t, "status", "no write is waiting", "the oldest moment that can be restored")

	bases, _ := filepath.Glob("backups/*.snap")
	rig.Must(t, os.Truncate(bases[0], 20))
	m.expect(t, exitViolation, "snapshot verify backups", "cannot be restored", "baton snapshot base")
	m.expect(t, exitOK, "snapshot base", "cell first: wrote a base")
	m.await(t, "status", "no write is waiting")
	m.expect(t, exitViolation, "snapshot verify backups", "cell first: verified")
	m.expect(t, exitOK, "snapshot verify backups --since "+markMoment(t))
}

func TestRestoreWhileTheTargetFails(t *testing.T) {
	t.Chdir(t.TempDir())
	dir, err := filepath.Abs("backups")
	rig.Must(t, err)
	m, _ := startForCommands(t, newMachine(t), "--init", "--name", "n1")
	m.expect(t, exitOK, "snapshot keygen key")
	m.expect(t, exitOK, "session open --id cart")
	m.expect(t, exitOK, "snapshot save b.snap")
	m.expect(t, exitOK, "settings set backup-interval=1s backup-encrypt-to=none backup-to="+dir)
	m.await(t, "status", "no write is waiting")
	rig.Must(t, os.Rename(dir, "away"))
	rig.Must(t, os.Mkdir(dir, 0o700)) // as after an unmount
	m.expect(t, exitOK, "session put cart name Lovelace")
	m.await(t, "status", "FAILING", "lacks the cluster's mark")
	if files, err := os.ReadDir(dir); err != nil || len(files) > 0 {
		t.Errorf("a directory without the mark has got %v: %v", files, err)
	}

	m.expect(t, exitRefused, "session restore cart --as old --from away --at "+markMoment(t), "has not shipped all writes")
	m.expect(t, exitRefused, "session restore cart --overwrite --from b.snap", "could not be undone")
	m.expect(t, exitOK, "export --session cart", "Lovelace")
	if out := m.expect(t, exitOK, "session restore cart --overwrite --no-undo --from b.snap").stdout; strings.Contains(out, "to undo") {
		t.Errorf("the command promises a way back:\n%s", out)
	}
}

func TestInvalidBackupSettings(t *testing.T) {
	const password = "hunter2"
	for _, flags := range []string{
		"--set backup-to=d", "--set backup-retain=3d", "--set backup-to=/d,backup-interval=1h", "--set backup-to=s3://key:" + password + "@bucket",
		"--set backup-to=/d --set backup-retain=0",
		"--set backup-to=s3://", "--set backup-to=https://store/bucket", "--set backup-to=s3://key:" + password + "@bucket",
		"--set backup-to=s3://bucket --set backup-endpoint=store:9000", "--set backup-to=s3://bucket --set backup-endpoint=https://key:" + password + "@store",
	} {
		r := runBaton(nil, "", strings.Fields("start --name n1 --data d --bootstrap-expect 1 "+flags)...)
		if r.code != exitUsage || !strings.Contains(r.stderr, "backup-") || strings.Contains(r.stderr, password) {
			t.Errorf("%s: exit code %d, %s", flags, r.code, r.stderr)
		}
	}
}
