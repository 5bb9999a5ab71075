package pki

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/baton-cluster/baton/test/rig"
)

func certIn(t *testing.T, dir, name string) CertInfo {
	t.Helper()
	infos, err := Show(dir)
	rig.Must(t, err)
	for _, i := range infos {
		if i.Name == name {
			return i
		}
	}
	t.Fatalf("no certificate %s", name)
	return CertInfo{}
}

func TestRenew(t *testing.T) {
	dir, other := newCluster(t), newCluster(t)
	made := time.Now()
	rig.Must(t, os.Remove(dir+"/n2.key")) // it is on the node's host
	copyFile(t, other+"/n2.crt", dir+"/foreign.crt")
	key, err := os.ReadFile(dir + "/n1.key")
	rig.Must(t, err)

	later := made.Add(leafLife - time.Hour)
	rig.Must(t, renewAt(dir, nil, later))
	for _, name := range []string{"n1", "n2", "admin"} {
		i := certIn(t, dir, name)
		if want := later.Add(leafLife); i.NotAfter.Sub(want).Abs() > time.Minute {
			t.Errorf("%s lasts until %v, want %v", name, i.NotAfter, want)
		}
	}
	if h := certIn(t, dir, "n1").Hosts; strings.Join(h, " ") != "baton n1.example.com 127.0.0.1" {
		t.Errorf("hosts %q", h)
	}
	if now, _ := os.ReadFile(dir + "/n1.key"); !bytes.Equal(now, key) {
		t.Error("the key changed")
	}
	for _, name := range []string{"n1", "admin"} { // past the end of the former certificates
		_, err := loadLeaf(dir, map[string]Role{"n1": RoleNode, "admin": RoleAdmin}[name], name, made.Add(leafLife+time.Hour))
		rig.Must(t, err)
	}
	if same, _ := os.ReadFile(other + "/n2.crt"); !bytes.Equal(same, must1(os.ReadFile(dir+"/foreign.crt"))) {
		t.Error("another cluster's certificate was touched")
	}
	wantKind(t, Renew(dir, "n9"), Missing)
	wantKind(t, Renew(dir, "foreign"), Foreign)
	rig.Must(t, os.Remove(dir+"/ca.key"))
	wantKind(t, Renew(dir), Missing)
	if left, _ := filepath.Glob(dir + "/*.new"); len(left) > 0 {
		t.Errorf("left behind: %v", left)
	}
}

func must1[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// TestRefresh: connections that come after a renewal see the new certificate, in
// every role, from the configurations that were made before.
func TestRefresh(t *testing.T) {
	dir := newCluster(t)
	n1, err := Load(dir, "n1")
	rig.Must(t, err)
	n2, err := Load(dir, "n2")
	rig.Must(t, err)
	ring, err := n1.OpenRing(nil, nil)
	rig.Must(t, err)
	user, err := LoadClient(dir)
	rig.Must(t, err)
	const peer = "baton-peer/1"
	server, client, users := n1.PeerServer(peer), n2.PeerClient(peer), n1.UserServer(ring, alpnUser, alpnRelay).Config()
	seen := func(server, client *tls.Config) (theServers, theClients string) {
		t.Helper()
		var shown []byte
		client = client.Clone()
		client.VerifyPeerCertificate = func(raw [][]byte, _ [][]*x509.Certificate) error { shown = raw[0]; return nil }
		cs, serverErr, clientErr := shake(t, server, client)
		rig.Must(t, serverErr)
		rig.Must(t, clientErr)
		if len(cs.PeerCertificates) > 0 {
			theClients = string(cs.PeerCertificates[0].Raw)
		}
		return string(shown), theClients
	}
	s1, c1 := seen(server, client)
	u1, _ := seen(users, user)
	if changed, err := n1.Refresh(); changed || err != nil {
		t.Fatalf("nothing was renewed: %v, %v", changed, err)
	}

	rig.Must(t, Renew(dir))
	for _, id := range []*Identity{n1, n2} {
		if changed, err := id.Refresh(); !changed || err != nil {
			t.Fatalf("renewed: %v, %v", changed, err)
		}
	}
	s2, c2 := seen(server, client)
	u2, _ := seen(users, user)
	if s1 == s2 || c1 == c2 || u1 == u2 {
		t.Errorf("still the former certificate: server %v, client %v, user port %v", s1 == s2, c1 == c2, u1 == u2)
	}
	if leaf, _ := n1.NotAfter(); !leaf.Equal(certIn(t, dir, "n1").NotAfter) {
		t.Errorf("in use until %v", leaf)
	}
}

func TestRefreshKeepsWhatWorks(t *testing.T) {
	dir, other := newCluster(t), newCluster(t)
	n1, err := Load(dir, "n1")
	rig.Must(t, err)
	in := n1.current.Load()
	for name, spoil := range map[string]func(){
		"another cluster's": func() { copyFile(t, other+"/n1.crt", dir+"/n1.crt") },
		"half a copy":       func() { rig.Must(t, os.WriteFile(dir+"/n1.crt", []byte("-----BEGIN"), 0o644)) },
		"another cluster's, whole": func() {
			for _, f := range []string{"ca.crt", "cluster.key", "n1.crt", "n1.key"} {
				copyFile(t, other+"/"+f, dir+"/"+f)
			}
		},
		"none": func() { rig.Must(t, os.Remove(dir+"/n1.crt")) },
	} {
		spoil()
		if changed, err := n1.Refresh(); changed || KindOf(err) == 0 {
			t.Errorf("%s: %v, %v", name, changed, err)
		}
		if n1.current.Load() != in {
			t.Fatalf("%s: the certificate that worked was replaced", name)
		}
	}
}

func TestReplaceFollowsLinks(t *testing.T) {
	dir, target := t.TempDir(), filepath.Join(t.TempDir(), "kept-elsewhere")
	link := filepath.Join(dir, "n1.crt")
	err := errors.Join(
		os.WriteFile(target, []byte("old"), 0o600),
		os.Symlink(target, link),
		replaceFile(dir, newFile{"n1.crt", []byte("new"), 0o600}),
	)
	if err != nil {
		t.Fatal(err)
	}
	if data, err := os.ReadFile(target); err != nil || string(data) != "new" {
		t.Errorf("the link's target holds %q, error %v", data, err)
	}
}
