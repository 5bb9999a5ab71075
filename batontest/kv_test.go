package batontest_test

import (
	"testing"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/batontest"
	"github.com/baton-cluster/baton/handlers"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/internal/wire/kv"
	"github.com/baton-cluster/baton/test/rig"
)

func TestInternalKVServesOnlyBackEnds(t *testing.T) {
	batontest.Run(t, handlers.InternalKV, func(t *testing.T, c *batontest.Cluster) {
		user := c.Open("ada", baton.OpenOptions{ID: "s"})
		_, err := c.Backend().Call(t.Context(), "s", kv.MethodPut, kv.EncodeFields([]byte("billed"), []byte("20")))
		rig.Must(t, err)
		key := kv.EncodeFields([]byte("billed"))
		_, err = c.Backend().Query(t.Context(), "s", kv.MethodGet, key)
		rig.Must(t, err)

		for _, method := range []string{kv.MethodGet, kv.MethodPut, kv.MethodDelete, kv.MethodCAS, kv.MethodIncr, kv.MethodPush} {
			if _, err := user.Call(t.Context(), method, key); wire.CodeOf(err) != wire.Code_PERMISSION_DENIED {
				t.Errorf("the user calls %s: %v", method, err)
			}
		}
		if _, err := user.Query(t.Context(), kv.MethodGet, key); wire.CodeOf(err) != wire.Code_PERMISSION_DENIED {
			t.Errorf("the user reads a key: %v", err)
		}
	})
}
