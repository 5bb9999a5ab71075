package membership

import (
	"testing"

	"github.com/baton-cluster/baton/test/rig"
)

func TestRecordedGossipIsWrittenAndRead(t *testing.T) {
	m := meta{leaving: true, name: "n1", addr: "10.0.0.1:7401", cluster: "cluster"}
	written := m.encode()
	rig.SameBytes(t, "meta", written)
	if read, err := decodeMeta(written); err != nil || read != m {
		t.Errorf("%+v is read as %+v: %v", m, read, err)
	}
	rig.SameBytes(t, "label", []byte(gossipLabel([]byte("key"))))
}
