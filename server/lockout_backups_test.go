package server_test

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"strings"
	"testing"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/backup"
	"github.com/baton-cluster/baton/internal/pki"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/server"
	"github.com/baton-cluster/baton/server/recovery"
	"github.com/baton-cluster/baton/test/rig"
)

// backupKey is a pair of keys for backups.
type backupKey struct {
	public  string
	private []backup.PrivateKey
}

func newBackupKey(t *testing.T) backupKey {
	private, public, err := backup.GenerateKey()
	rig.Must(t, err)
	keys, err := backup.ParsePrivateKeys(strings.NewReader(private))
	rig.Must(t, err)
	return backupKey{public, keys}
}

// opens reports whether the key decrypts a saved backup.
func (k backupKey) opens(saved []byte) bool {
	return backup.Read(bytes.NewReader(saved), k.private, func(_ backup.Info, r io.Reader) error {
		_, err := io.Copy(io.Discard, r)
		return err
	}) == nil
}

// newAdmin returns a client of a new operator.
func (m *machines) newAdmin(name string) *admin.Client {
	return m.adminWith(m.newOperator(m.on(0), name, pki.RoleAdmin), m.Mgmt[0])
}

func (m *machines) setPolicy(a *admin.Client, change admin.BackupPolicyChange) admin.BackupPolicy {
	m.t.Helper()
	policy, err := a.SetBackupPolicy(m.ctx, change)
	rig.Must(m.t, err)
	return policy
}

func (m *machines) saveBackup() []byte {
	m.t.Helper()
	var saved bytes.Buffer
	_, err := m.on(0).SaveSnapshot(m.ctx, &saved)
	rig.Must(m.t, err)
	return saved.Bytes()
}

// awaitUploads waits until all cells have a base at the target, and the cluster is healthy.
func (m *machines) awaitUploads(target string) {
	m.t.Helper()
	a := m.on(0)
	rig.Await(m.t, "a base of each cell", func() error {
		st, err := a.Status(m.ctx)
		if err == nil && (!st.Healthy || st.Backup.Target != target || st.Backup.AwaitsBase || !st.HasAllChains()) {
			err = fmt.Errorf("%s: %+v", st.WhyUnhealthy(0), st.Backup)
		}
		return err
	})
}

// wantPause checks the status that a client gets.
func (m *machines) wantPause(a *admin.Client, want admin.BackupPause) {
	m.t.Helper()
	st, err := a.Status(m.ctx)
	rig.Must(m.t, err)
	if p := st.Backup.Paused; p == nil || *p != want || st.Healthy {
		m.t.Fatalf("healthy: %t, backups: %+v, want %+v", st.Healthy, st.Backup, want)
	}
}

func TestLockOutEndsTheThiefsBackups(t *testing.T) {
	t.Parallel()
	m := startMachines(t)
	op := m.on(0)
	cell := m.enrolWith("b1", m.joinToken(op))
	m.configs[cell].Cell, m.configs[cell].Expect = "b", 1
	m.run(cell)
	m.awaitVoters(2)
	ours, theirs, ourKey, theirKey := t.TempDir(), t.TempDir(), newBackupKey(t), newBackupKey(t)
	m.setPolicy(op, admin.BackupPolicyChange{Target: &ours, EncryptTo: &[]string{ourKey.public}})
	m.setPolicy(m.newAdmin("ada"), admin.BackupPolicyChange{Target: &theirs, EncryptTo: &[]string{ourKey.public, theirKey.public}})
	m.awaitUploads(theirs)
	before := m.saveBackup()

	m.lockOut(
		op,
		admin.LockOutRequest{Names: []string{"ada"}},
		"lock-out operator ada, revoke backup-target "+theirs+", revoke backup-key "+theirKey.public,
	)
	for _, a := range []*admin.Client{op, m.on(cell).InCell("b")} {
		m.wantPause(a, admin.BackupPause{NeedsTarget: true, NeedsKeys: true})
	}
	if after := m.saveBackup(); !theirKey.opens(before) || theirKey.opens(after) || !ourKey.opens(after) {
		t.Error("a saved backup has other keys than the operator's")
	}

	// The pause ends only when all that was revoked is set again.
	m.setPolicy(op, admin.BackupPolicyChange{RetainUS: new(int64(0))})
	m.setPolicy(op, admin.BackupPolicyChange{Target: &ours})
	m.wantPause(op, admin.BackupPause{NeedsKeys: true})
	m.setPolicy(op, admin.BackupPolicyChange{EncryptTo: &[]string{ourKey.public}})
	m.awaitUploads(ours)

	// A thief who has turned the encryption off gets no plain backup written.
	m.setPolicy(m.newAdmin("bob"), admin.BackupPolicyChange{EncryptTo: &[]string{}})
	m.lockOut(op, admin.LockOutRequest{Names: []string{"bob"}}, "lock-out operator bob, revoke backup-key none")
	m.wantPause(op, admin.BackupPause{NeedsKeys: true})
	_, err := op.InCell("b").SaveSnapshot(m.ctx, io.Discard)
	wantCode(t, err, wire.Code_BAD_REQUEST)
}

func TestLockOutKeepsBackupsOnRequest(t *testing.T) {
	t.Parallel()
	m := startMachines(t)
	target, key := t.TempDir(), newBackupKey(t)
	m.setPolicy(m.newAdmin("ada"), admin.BackupPolicyChange{Target: &target, EncryptTo: &[]string{key.public}})
	before := m.saveBackup()
	m.lockOut(m.on(0), admin.LockOutRequest{Names: []string{"ada"}, Keep: []string{target, key.public}}, "lock-out operator ada")
	m.newAdmin("bob")
	m.lockOut(m.on(0), admin.LockOutRequest{Names: []string{"bob"}}, "lock-out operator bob")
	m.awaitUploads(target)

	// A restore cannot tell whether the policy from before a lock-out is the thief's.
	m.Kill(0)
	restored, err := recovery.Restore(
		t.Context(),
		recovery.NewCluster{Data: t.TempDir(), PKI: m.PKI, Name: "n1", MgmtAddr: m.Mgmt[0], BackupKeys: key.private},
		bytes.NewReader(before),
	)
	if err != nil || restored.BackupTarget != "" {
		t.Errorf("the restored cluster writes its backups to %q: %v", restored.BackupTarget, err)
	}
}

func TestLockOutEndsTheBackupsOfANodesFlags(t *testing.T) {
	t.Parallel()
	m := startMachines(t)
	op, target := m.on(0), t.TempDir()
	n2 := m.enrolWith("n2", m.joinToken(op))
	m.configs[n2].NonVoter, m.configs[n2].Backups = true, &server.Backups{To: backup.Folder(target), AllowPlaintext: true}
	m.run(n2)
	m.awaitUploads(target)
	m.Kill(n2)
	m.lockOut(
		op,
		admin.LockOutRequest{Names: []string{"n2"}},
		"lock-out machine n2, revoke operator admin@n2, revoke backup-target "+target,
	)

	m.Kill(0)
	m.configs[0].Backups = m.configs[n2].Backups
	m.run(0)
	m.wantPause(m.on(0), admin.BackupPause{NeedsTarget: true})
}

// heldTarget is a folder whose first upload waits.
type heldTarget struct {
	backup.Folder
	reached, release chan struct{}
}

func (h heldTarget) Put(ctx context.Context, name string, data io.Reader) error {
	select {
	case h.reached <- struct{}{}:
		<-h.release
	case <-h.release:
	}
	return h.Folder.Put(ctx, name, data)
}

func TestThiefCannotSetThePolicyAcrossALockOut(t *testing.T) {
	t.Parallel()
	m := newMachines(t)
	rig.Must(t, pki.InitShared(m.PKI, "n1", "127.0.0.1"))
	held := heldTarget{backup.Folder(t.TempDir()), make(chan struct{}), make(chan struct{})}
	m.configs[0].OpenBucket = func(string, string) (backup.Target, error) { return held, nil }
	m.run(0)
	op, ours, key := m.on(0), t.TempDir(), newBackupKey(t)

	// The thief's request waits in the test of its target until the lock-out is over.
	ada, done := m.newAdmin("ada"), make(chan error, 1)
	go func() {
		_, err := ada.SetBackupPolicy(m.ctx, admin.BackupPolicyChange{Target: new("s3://thief"), EncryptTo: &[]string{}})
		done <- err
	}()
	<-held.reached
	m.lockOut(op, admin.LockOutRequest{Names: []string{"ada"}}, "lock-out operator ada")
	close(held.release)
	if err := <-done; err == nil {
		t.Fatal("the thief has set the policy after the lock-out")
	}

	m.setPolicy(m.newAdmin("bob"), admin.BackupPolicyChange{Target: &ours, EncryptTo: &[]string{key.public}})
	m.lockOut(
		op,
		admin.LockOutRequest{Names: []string{"bob"}},
		"lock-out operator bob, revoke backup-target "+ours+", revoke backup-key "+key.public,
	)
	m.wantPause(op, admin.BackupPause{NeedsTarget: true, NeedsKeys: true})
	_, err := op.SaveSnapshot(m.ctx, io.Discard)
	wantCode(t, err, wire.Code_BAD_REQUEST)

	// A policy that another operator has set survives the next lock-out.
	m.setPolicy(op, admin.BackupPolicyChange{Target: &ours, EncryptTo: &[]string{key.public}})
	m.newAdmin("cy")
	m.lockOut(op, admin.LockOutRequest{Names: []string{"cy"}}, "lock-out operator cy")
	m.awaitUploads(ours)
}
