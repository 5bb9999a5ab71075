package pki

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/quic-go/quic-go"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/test/rig"
)

// sharedNodes returns three nodes with a directory each.
func sharedNodes(t *testing.T) (n1, n2, n3 *Identity) {
	first := t.TempDir()
	rig.Must(t, InitShared(first, "n1", "n1.example.com"))
	other := func(name string) *Identity {
		dir := t.TempDir()
		rig.Must(t, IssueInto(first, dir, name, nil))
		rig.Must(t, saveSharedKey(dir, must1(SharedKey(first))))
		return must1(Load(dir, name))
	}
	return must1(Load(first, "n1")), other("n2"), other("n3")
}

// succeed returns a lock-out that the first of the kept nodes has made and installed.
func succeed(t *testing.T, kept ...*Identity) *wire.Succession {
	var list []*wire.Credential
	for _, id := range kept {
		h := HolderOf(id.current.Load().Leaf)
		list = append(list, &wire.Credential{Id: h.ID, Role: string(h.Role), PublicKey: h.PublicKey})
	}
	s, _, err := kept[0].Succeed(list, nil, 1)
	rig.Must(t, err)
	must1(kept[0].Install(s))
	return s
}

func TestSuccessionKeepsOnlyKnownKeys(t *testing.T) {
	n1, n2, n3 := sharedNodes(t)
	server, client := n1.MgmtServer("p"), n1.PeerClient("p")
	s := succeed(t, n1, n2)
	rig.Must(t, Issue(n3.dir, "n2", nil))
	forged := must1(Load(n3.dir, "n2"))
	for id, want := range map[*Identity]bool{n2: true, n3: false, forged: false} {
		check := func() {
			_, inbound, _ := shake(t, server, id.PeerClient("p"))
			_, _, outbound := shake(t, id.PeerServer("p"), client)
			if (inbound == nil) != want || (outbound == nil) != want {
				t.Errorf("%s in %s: inbound %v, outbound %v", id.name, id.dir, inbound, outbound)
			}
		}
		check()
		if ok, err := id.Install(s); ok != want {
			t.Errorf("%s in %s installs: %v, %v", id.name, id.dir, ok, err)
		}
		check()
	}
	succeed(t, n3) // the thief continues the former authority by itself
	if _, err, _ := shake(t, server, n3.PeerClient("p")); err == nil || must1(n1.Install(n3.Succession())) {
		t.Error("a rival succession is accepted")
	}
	succeed(t, n1)
	if must1(n1.Install(s)) {
		t.Error("an older lock-out replaces a newer one")
	}
}

func TestInstallContinuesAfterACrash(t *testing.T) {
	n1, _, _ := sharedNodes(t)
	crashed := t.TempDir()
	rig.Must(t, os.CopyFS(crashed, os.DirFS(n1.dir)))
	succeed(t, n1)
	for _, written := range []string{successionFile, clusterKeyFile, "ca.key", "n1.crt", "admin.crt", "admin.key", "ca.crt"} {
		copyFile(t, filepath.Join(n1.dir, written), filepath.Join(crashed, written))
		dir := t.TempDir()
		rig.Must(t, os.CopyFS(dir, os.DirFS(crashed)))
		if must1(Load(dir, "n1")).Authority() != n1.Authority() || must1(LoadAdmin(dir)).Authority() != n1.Authority() || !CanSign(dir) {
			t.Errorf("after %s the node has another authority", written)
		}
	}
}

func TestFirstClientOutlastsAllLockOuts(t *testing.T) {
	n1, _, _ := sharedNodes(t)
	first := must1(LoadClient(n1.dir))
	for range lockOutsMax {
		rig.Must(t, n1.CheckInstall())
		succeed(t, n1)
	}
	wantKind(t, n1.CheckInstall(), Invalid)
	listener := must1(quic.ListenAddr("127.0.0.1:0", n1.UserServer(mustRing(t, n1, nil), alpnUser).Config(), nil))
	defer listener.Close()
	rig.Must(t, must1(quic.DialAddr(t.Context(), listener.Addr().String(), first, nil)).CloseWithError(0, ""))
	_, serverErr, clientErr := shake(t, n1.PeerServer("p"), n1.PeerClient("p"))
	rig.Must(t, serverErr)
	rig.Must(t, clientErr)

	rig.Must(t, Replace(n1.dir))
	rig.Must(t, Renew(n1.dir))
	rig.Must(t, Finish(n1.dir))
	rig.Must(t, must1(Load(n1.dir, "n1")).CheckInstall())
}

// The new secret signs the pass of a client that was admitted a moment before the lock-out.
func TestLockOutVoidsEarlierGrantsAndRings(t *testing.T) {
	n1, _, _ := sharedNodes(t)
	rows := keyRows(t, n1, 1)
	ring := mustRing(t, n1, rows)
	token := must1(ring.SignOpenToken(OpenToken{Session: "s"}))
	for tag, want := range map[string]bool{"": false, string(succeed(t, n1).Tag()): true} {
		if got := n1.ReadPass(n1.SignPass("s", nil, &wire.Grant{LockOut: []byte(tag)}), "s", nil); (got != nil) != want {
			t.Errorf("tag %x: got %v", tag, got)
		}
	}
	for _, r := range []*Ring{ring, mustRing(t, n1, rows)} {
		_, err := r.ReadOpenToken(token)
		wantCode(t, err, wire.Code_TOKEN_UNKNOWN)
	}
}
