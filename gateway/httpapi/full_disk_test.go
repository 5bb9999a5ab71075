package httpapi_test

import (
	"sync/atomic"
	"testing"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/cluster/raftlog"
	"github.com/baton-cluster/baton/test/rig"
)

// fillableDisk is a real disk that a test can report as full.
type fillableDisk struct {
	raftlog.WALDisk
	full atomic.Bool
}

func (d *fillableDisk) Measure() (size, free uint64) {
	if d.full.Load() {
		return 1 << 40, 0
	}
	return 1 << 40, 1 << 39
}

// TestFullNodeServesNobody: a node whose disk is full learns of no push and of no revocation.
func TestFullNodeServesNobody(t *testing.T) {
	c := startCluster(t, 3)
	shop := c.backend(t)
	former := shop.as(c.createToken(t, admin.APITokenRequest{Name: "former"})).at(2)
	shop.expect("201", "PUT cart", "")
	stream := former.listen("cart/pushes").expect("0")

	c.disks[2].full.Store(true)
	stream.expect("EOF")
	_, err := c.admin.RevokeAPIToken(rig.Context(t), "former")
	rig.Must(t, err)
	former.expect("503 unavailable", "DELETE cart", "")
	// A node reads the options only after it has accepted the token.
	former.expect("503 unavailable", "POST cart/listen-tokens", `{"ttl_s": 0}`)
	shop.expect("400 bad_request", "POST cart/listen-tokens", `{"ttl_s": 0}`)
}
