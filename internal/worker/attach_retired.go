package worker

import (
	"google.golang.org/protobuf/encoding/protowire"

	"github.com/baton-cluster/baton/internal/wire"
)

// retiredStreamToken is the encoded field 20 of Attached, with which a client of release 0.3 opens byte streams.
var retiredStreamToken = protowire.AppendBytes(protowire.AppendTag(nil, 20, protowire.BytesType), make([]byte, 16))

// addRetiredStreamToken gives a client of release 0.3 a token for byte streams. The token grants nothing. But without
// one, the client's byte streams would wait for ever, instead of connecting and learning from rpcnet.Server that they
// are lost. Newer clients ignore the field.
func addRetiredStreamToken(attached *wire.Attached) {
	attached.ProtoReflect().SetUnknown(retiredStreamToken)
}
