package operator

import (
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store"
	"github.com/baton-cluster/baton/test/rig"
)

func TestRestoreOfStepsNeedsTheirLevel(t *testing.T) {
	id := make([]byte, wire.IDBytes)
	for _, c := range []struct {
		level      uint32
		collection string
		want       wire.Code
	}{
		{wire.StepsLevel - 1, wire.Journal("checkout", ""), wire.Code_UPGRADE_NOT_FINAL},
		{wire.StepsLevel - 1, "orders", wire.Code_OK},
		{wire.StepsLevel, wire.Journal("checkout", ""), wire.Code_OK},
	} {
		log := &testLog{store: store.New()}
		init := &wire.InitCluster{ClusterId: id, ByteBudget: 1 << 30, FeatureLevel: c.level}
		log.apply(&wire.Command{Kind: &wire.Command_InitCluster{InitCluster: init}})
		r := restores{&Config{Group: testGroup{log: log}, State: log}}
		ref, err := r.begin(t.Context(), admin.RestoreRequest{ID: "s", Nonce: id, SecretHash: id, TTLUS: wire.TTLNeverUS})
		rig.Must(t, err)

		items := []*wire.ItemChange{{Key: wire.StepPrefix + "charge", Value: []byte("{}")}}
		page, err := proto.Marshal(&wire.RestorePage{Collection: &wire.CollectionChange{Name: c.collection, Items: items}})
		rig.Must(t, err)
		before := log.index
		_, err = r.stage(t.Context(), admin.RestorePage{RestoreRef: ref, Content: page})
		if isLogged := log.index > before; wire.CodeOf(err) != c.want || isLogged != (err == nil) {
			t.Errorf("%q at level %d: got %v, want %v; the page is in the log: %v", c.collection, c.level, err, c.want, isLogged)
		}
	}
}
