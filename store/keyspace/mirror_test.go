package keyspace

import (
	"bytes"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/wire"
)

func TestWriterIsStoredAsProtobufWouldStoreIt(t *testing.T) {
	answers := []*wire.KeyAnswer{{}, {Work: 7, Replies: []*wire.KeyReply{value(strings.Repeat("v", 300)), noneReply()}}, {Work: 1}}
	for _, user := range []string{"", "shop:"} {
		w := &writer{id: 1 << 63, user: user, used: 9, answers: map[uint64]answered{}}
		for i, a := range answers {
			want, err := proto.Marshal(&wire.SnapshotRecord{Kind: &wire.SnapshotRecord_KeyWriter{KeyWriter: w.proto()}})
			if got := w.marshalRecord(); err != nil || !bytes.Equal(got, want) {
				t.Errorf("with %d answers the record is %x, want %x: %v", i, got, want, err)
			}
			w.keepAnswer(uint64(200-i), a)
			w.ack++
		}
	}
}

func TestMirrorHasTheLastRowOfEachKey(t *testing.T) {
	tooLarge := op(set, "large", strings.Repeat("v", wire.ValueBytesMax+1))
	for name, ops := range map[string][]*wire.KeyOp{
		"replaced twice":    {op(set, "k", "2"), op(set, "k", "3")},
		"replaced, deleted": {op(set, "k", "2"), op(del, "k")},
		"replaced, flushed": {op(set, "k", "2"), op(flush, "")},
		"undone":            {op(set, "k", "2"), op(set, "new", "1"), tooLarge},
		"undone flush":      {op(flush, ""), op(set, "k", "2"), tooLarge},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t)
			w.write(op(set, "k", "1"), op(set, "other", "1"))
			w.reload()
			w.write(ops...)
			w.reload()
		})
	}
}
