// Package pkitest makes certificates for tests.
package pkitest

import (
	"errors"
	"os"
	"sync"
	"testing"

	"github.com/baton-cluster/baton/internal/pki"
)

// Dir returns a directory with a cluster's authority and the certificates of nodes n1
// and n2. It is made once: keys and signatures are slow on small machines.
var Dir = sync.OnceValue(func() string { return makeDir("n1", "n2") })

func makeDir(nodes ...string) string {
	dir, err := os.MkdirTemp("", "baton-pki")
	if err == nil {
		err = pki.Init(dir)
	}
	for _, name := range nodes {
		err = errors.Join(err, pki.Issue(dir, name, nil))
	}
	if err != nil {
		panic(err)
	}
	return dir
}

// Node returns the identity of node n1 or n2.
func Node(t testing.TB, name string) *pki.Identity {
	t.Helper()
	id, err := pki.Load(Dir(), name)
	if err != nil {
		t.Fatal(err)
	}
	return id
}

// Admin returns an operator's identity.
func Admin(t testing.TB) *pki.Identity {
	t.Helper()
	id, err := pki.LoadAdmin(Dir())
	if err != nil {
		t.Fatal(err)
	}
	return id
}

// Foreign returns the identity of a node of another cluster.
var Foreign = sync.OnceValue(func() *pki.Identity {
	id, err := pki.Load(makeDir("n1"), "n1")
	if err != nil {
		panic(err)
	}
	return id
})
