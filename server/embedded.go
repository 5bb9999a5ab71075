package server

import (
	"cmp"
	"crypto/rand"
	"crypto/subtle"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/internal/pki"
	"github.com/baton-cluster/baton/internal/wire"
)

// embedding holds the resources that Open provides for an embedded node: a cluster of one node
// whose Config has neither PKI nor Join.
type embedding struct {
	// token lets the clients of Node.ClientConfig open sessions. It is empty if the
	// application has its own authorization.
	token   string
	tempDir string // removed when the node has stopped; empty if the application set Data
}

func (c *Config) isEmbedded() bool { return c.PKI == "" && len(c.Join) == 0 && c.Expect <= 1 }

// embed fills in the defaults of an embedded node.
func embed(c *Config) (e *embedding, err error) {
	// The node replaces the files NAME.crt and NAME.key, which must be its own.
	if slices.Contains([]string{"ca", "cluster", "admin"}, strings.ToLower(c.Name)) || strings.ContainsAny(c.Name, `/\`) {
		return nil, wire.Errorf(wire.Code_BAD_REQUEST, "a node cannot have the name %q", c.Name)
	}
	e = &embedding{}
	if c.Data == "" {
		if e.tempDir, err = os.MkdirTemp("", "baton-"); err != nil {
			return nil, wire.Errorf(wire.Code_UNAVAILABLE, "cannot create a temporary directory: %w; set Data", err)
		}
		c.Data = e.tempDir
	}
	if c.Authorize == nil {
		e.token = rand.Text()
	}
	const loopback = "127.0.0.1:0"
	c.Name, c.Profile, c.Expect = cmp.Or(c.Name, "n1"), cmp.Or(c.Profile, "local"), cmp.Or(c.Expect, 1)
	c.UserAddr, c.MgmtAddr = cmp.Or(c.UserAddr, loopback), cmp.Or(c.MgmtAddr, loopback)
	c.PKI = filepath.Join(c.Data, "pki")
	c.TrustClocks = true // it has no operator
	return e, nil
}

// hasToken reports whether credentials are those of Node.ClientConfig. e may be nil.
func (e *embedding) hasToken(credentials []byte) bool {
	return e != nil && e.token != "" && subtle.ConstantTimeCompare(credentials, []byte(e.token)) == 1
}

// removeTempDir removes the temporary data directory, if there is one. e may be nil.
func (e *embedding) removeTempDir() {
	if e != nil && e.tempDir != "" {
		_ = os.RemoveAll(e.tempDir)
	}
}

// issueOwnCertificate creates an embedded node's authority at its first start, and a new
// certificate at each start, so that nobody has to renew it. The data directory must be locked.
func issueOwnCertificate(c Config) (*pki.Identity, error) {
	if _, err := os.Stat(filepath.Join(c.PKI, "ca.crt")); errors.Is(err, fs.ErrNotExist) {
		if err := pki.Init(c.PKI); err != nil {
			return nil, err
		}
	}
	for _, suffix := range []string{".crt", ".key"} {
		_ = os.Remove(filepath.Join(c.PKI, c.Name+suffix)) // Issue reports a file that remains
	}
	if err := pki.Issue(c.PKI, c.Name, []string{c.AdvertiseHost}); err != nil {
		return nil, err
	}
	return pki.Load(c.PKI, c.Name)
}

// ClientConfig returns the configuration for a client of this node in this process; pass it to
// [baton.Dial]. For an embedded node without Config.Authorize it includes credentials that allow
// opening sessions.
func (n *Node) ClientConfig() baton.ClientConfig {
	c := baton.ClientConfig{Addrs: []string{n.userAddr}, PKI: n.cfg.PKI}
	if n.embedding != nil && n.embedding.token != "" {
		c.Credentials = baton.Token(n.embedding.token)
	}
	return c
}
