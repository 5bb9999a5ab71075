package cli

import (
	"errors"
	"testing"

	"github.com/baton-cluster/baton/gateway/redis"
	"github.com/baton-cluster/baton/test/rig"
)

func TestAgentWithoutANodeReplacesNoOther(t *testing.T) {
	nodes := []redis.Remote{{Addr: "127.0.0.1:1"}}
	old, err := listenShared(t.Context(), "127.0.0.1:0")
	rig.Must(t, err)
	defer old.Close()
	if err := checkNodes(t.Context(), old.Addr().String(), nodes); !errors.Is(err, redis.ErrUnreachable) {
		t.Errorf("beside a running agent: %v", err)
	}
	rig.Must(t, checkNodes(t.Context(), rig.FreeAddr(t), nodes))
}
