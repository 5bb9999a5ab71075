package migrate

import (
	"encoding/binary"

	"github.com/baton-cluster/baton/internal/wire"
)

// Binding identifies one migration of one session between two incarnations in one
// cluster. A token or a sealed snapshot is valid only with the Binding that it was
// created for.
type Binding struct {
	ClusterID []byte
	// Migration is the migration's id. Only sealed snapshots are bound to it, because a token is created before its
	// migration has an id.
	Migration   uint64
	Session     string
	SourceEpoch uint64
	// Source is the incarnation that the session leaves. Only tokens are bound to it; sealed snapshots ignore it.
	Source *wire.Owner
	Target *wire.Owner
}

// BindingOf returns the binding of migration m in cluster clusterID.
func BindingOf(clusterID []byte, m *wire.Migration) Binding {
	return Binding{
		ClusterID:   clusterID,
		Migration:   m.GetId(),
		Session:     m.GetSession(),
		SourceEpoch: m.GetSourceEpoch(),
		Source:      m.GetSource(),
		Target:      m.GetTarget(),
	}
}

// The fields below are encoded with their lengths, so that no two bindings have
// the same encoding: "ab"+"c" is not "a"+"bc".

func appendBytes(dst, b []byte) []byte {
	dst = binary.BigEndian.AppendUint64(dst, uint64(len(b)))
	return append(dst, b...)
}

func appendString(dst []byte, s string) []byte {
	dst = binary.BigEndian.AppendUint64(dst, uint64(len(s)))
	return append(dst, s...)
}

func appendOwner(dst []byte, o *wire.Owner) []byte {
	dst = appendString(dst, o.GetWorker())
	return binary.BigEndian.AppendUint64(dst, o.GetIncarnation())
}
