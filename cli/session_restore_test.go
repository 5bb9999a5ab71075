package cli

import (
	"bytes"
	"encoding/hex"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/backup/restore"
	"github.com/baton-cluster/baton/lab/localcluster"
	"github.com/baton-cluster/baton/test/rig"
)

// expect runs a command line whose words have no spaces, and checks its exit code and parts of its output.
func (m machine) expect(t *testing.T, code int, line string, parts ...string) result {
	t.Helper()
	r := runBaton(m, "", strings.Fields(line)...)
	if r.code != code || !r.hasAll(parts) {
		t.Fatalf("baton %s: want exit code %d and %q, got %+v", line, code, parts, r)
	}
	return r
}

// resume attaches a client to a session with a secret in hexadecimal, and closes the client.
func (m machine) resume(t *testing.T, certs, id, secret string) error {
	t.Helper()
	status := decodeLines[admin.Status](t, m.expect(t, exitOK, "status --json"))[0]
	client, err := baton.Dial(t.Context(), baton.ClientConfig{Addrs: listUserAddrs(status), PKI: certs})
	rig.Must(t, err)
	defer client.Close()
	raw, err := hex.DecodeString(secret)
	rig.Must(t, err)
	_, err = client.Resume(rig.Context(t), id, raw)
	return err
}

func TestRestoreSessionsFromEncryptedBackup(t *testing.T) {
	t.Chdir(t.TempDir())
	m := newMachine(t)
	certs := filepath.Join(t.TempDir(), "pki")
	out, _ := m.start(t, "--init", "--name", "n1", "--pki", certs)
	nextField(t, out, "mgmt_addr")
	m = machine{"XDG_STATE_HOME": m["XDG_STATE_HOME"]} // without the node's addresses
	m["BATON_TIMEOUT"] = "1m"
	public := m.expect(t, exitOK, "snapshot keygen key").stdout
	m.expect(t, exitOK, "snapshot keygen other")
	m.expect(t, exitFailed, "snapshot keygen key", "exists")
	m["BATON_SECRET"] = strings.Repeat("ab", secretBytes)
	for _, id := range []string{"cart-1", "cart-2", "chat"} {
		m.expect(t, exitOK, "session open --id "+id)
		m.expect(t, exitOK, "session put "+id+" name Lovelace")
	}
	m.expect(t, exitUsage, "snapshot save b.snap --encrypt-to=")
	m.expect(t, exitOK, "snapshot save b.snap --encrypt-to "+public, "encrypted")
	m.expect(t, exitOK, "session close cart-1")
	m.expect(t, exitOK, "session put cart-2 name Babbage")
	file, err := os.ReadFile("b.snap")
	if err != nil || bytes.Contains(file, []byte("Lovelace")) {
		t.Fatalf("the backup is not encrypted: %v", err)
	}
	file[len(file)-1] ^= 1
	if err := os.WriteFile("changed.snap", file, 0o600); err != nil {
		t.Fatal(err)
	}
	for _, read := range []string{"snapshot verify ", "session restore cart-1 --from ", "export --session cart-1 --from ", "snapshot restore --init --name n --data new --mgmt-addr 127.0.0.1:1 "} {
		m.expect(t, exitRefused, read+"b.snap", "--backup-key-file")
		m.expect(t, exitRefused, read+"b.snap --backup-key-file other", "another key")
		m.expect(t, exitRefused, read+"changed.snap --backup-key-file key", "damaged")
	}

	const from = " --from b.snap --backup-key-file key"
	m.expect(t, exitRefused, "session restore cart"+from, "no session")
	m.expect(t, exitRefused, "session restore cart-2 --dry-run"+from, "--overwrite")
	m.expect(t, exitUsage, "session restore cart-2 --as= --overwrite"+from)
	m.expect(t, exitUsage, "session restore cart-2 --as b --run-alarms-and-tasks"+from)
	m.expect(t, exitOK, "session restore --prefix cart- --dry-run --overwrite"+from, "would restore 2 of 2", "in place of")
	m.expect(t, exitRefused, "session show cart-1")
	restored := decodeLines[restore.Outcome](t, m.expect(t, exitOK, "session restore --prefix cart- --json"+from, "skipped cart-2"))
	m.expect(t, exitOK, "session get cart-2 name", "Babbage")
	if err := m.resume(t, certs, "cart-1", m["BATON_SECRET"]); !errors.Is(err, baton.ErrBadSecret) {
		t.Errorf("the former secret of a restored session: %v", err)
	}
	rig.Must(t, m.resume(t, certs, "cart-1", restored[0].Secret))
	rig.Must(t, m.resume(t, certs, "cart-2", m["BATON_SECRET"]))
	m.expect(t, exitOK, "session get cart-1 name", "Lovelace")
	m.expect(t, exitOK, "session put cart-1 name Byron")
	m.expect(t, exitOK, "session restore --prefix cart- --as old-"+from, "cart-2 as old-2")
	m.expect(t, exitOK, "session restore cart-2 --overwrite"+from)
	m.expect(t, exitOK, "export --session cart-2", m.expect(t, exitOK, "export --session cart-2"+from, `"text":"Lovelace"`).stdout)
	m.expect(t, exitOK, "session show cart-2", "restore")
}

// TestRestoreOfCellsPrintsNextCommands restores three cells from their encrypted, continuous backup. After the first
// command it runs only commands that were printed.
func TestRestoreOfCellsPrintsNextCommands(t *testing.T) {
	if testing.Short() {
		t.Skip("starts six nodes")
	}
	t.Chdir(t.TempDir())
	backUpThreeCells(t)
	ports, err := localcluster.FindPorts(0)
	if err != nil {
		t.Fatal(err)
	}
	// restoreAndStart returns the steps after the node's start.
	restoreAndStart := func(m machine, line string) []nextStep {
		steps := decodeLines[restoredJSON](t, m.expect(t, exitOK, line+" --json"))[0].Next
		t.Log(steps)
		out, _ := m.start(t, strings.Fields(steps[0].Command)[2:]...)
		nextField(t, out, "mgmt_addr")
		return steps[1:]
	}
	first, program := newMachine(t), filepath.Base(os.Args[0])+" "
	steps := restoreAndStart(
		first,
		"snapshot restore backups --backup-key-file key --init --name first1 --data first1 --mgmt-addr "+localcluster.HostPort(
			ports[0].Mgmt,
		),
	)
	for i, name := range []string{"b1", "c1"} {
		m := newMachine(t)
		m["BATON_JOIN_TOKEN"] = strings.TrimSpace(first.expect(t, exitOK, strings.TrimPrefix(steps[0].Command, program)).stdout)
		_, line, _ := strings.Cut(steps[1+i].Command, program)
		restoreAndStart(
			m,
			strings.NewReplacer("NAME", name, "DIR", name, "HOST:PORT", localcluster.HostPort(ports[1+i].Mgmt)).Replace(line),
		)
	}
	for id := range strings.SplitSeq("abcdefgh", "") {
		first.await(t, "session show "+id)
	}
}

// await repeats a command until it succeeds, and prints all parts.
func (m machine) await(t *testing.T, line string, parts ...string) {
	t.Helper()
	for end := time.Now().Add(time.Minute); time.Now().Before(end); time.Sleep(200 * time.Millisecond) {
		if r := runBaton(m, "", strings.Fields(line)...); r.code == exitOK && r.hasAll(parts) {
			return
		}
	}
	m.expect(t, exitOK, line, parts...)
}

func (r result) hasAll(parts []string) bool {
	return !slices.ContainsFunc(parts, func(part string) bool { return !strings.Contains(r.stdout+r.stderr, part) })
}

// backUpThreeCells writes backups of the sessions a to h to the directory "backups", and their private key to "key".
func backUpThreeCells(t *testing.T) {
	first := newMachine(t)
	public := strings.TrimSpace(first.expect(t, exitOK, "snapshot keygen key").stdout)
	flags := localBackupFlags(t, public)
	out, stop := first.start(t, append(flags, "--init", "--name", "first1")...)
	defer stop()
	addr := nextField(t, out, "mgmt_addr")
	first = machine{"XDG_STATE_HOME": first["XDG_STATE_HOME"]}
	for id := range strings.SplitSeq("abcdefgh", "") {
		first.expect(t, exitOK, "session open --id "+id)
	}
	for _, cell := range []string{"b", "c"} {
		m := newMachine(t)
		m["BATON_JOIN_TOKEN"] = strings.TrimSpace(first.expect(t, exitOK, "token create --role join").stdout)
		out, stop := m.start(t, append(flags, "--name", cell+"1", "--cell", cell, "--bootstrap-expect", "1", "--join", addr)...)
		defer stop()
		nextField(t, out, "mgmt_addr")
	}
	first.await(t, "cells balance")
	first.await(t, "snapshot save all.snap", "encrypted by the nodes")
	first.expect(t, exitUsage, "snapshot save twice.snap --encrypt-to "+public)
	first.expect(t, exitOK, "session restore a --as copy --from all.snap --backup-key-file key")
	first.await(t, "export --session copy --from backups --backup-key-file key")
	first.await(t, "status", "encrypted backups", "no write is waiting")
	first.expect(t, exitOK, "snapshot verify backups --backup-key-file key --live", "cell b: verified")
	first.expect(t, exitOK, "snapshot verify --restore backups --backup-key-file key", "cell c: restored", "read 9 sessions")
	first.expect(t, exitOK, "snapshot verify --restore all.snap --backup-key-file key", "cell c: restored", "read 8 sessions")
}
