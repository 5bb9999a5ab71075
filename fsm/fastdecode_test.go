package fsm

import (
	"testing"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/wire"
)

func plainWrite() *wire.Command {
	return &wire.Command{Kind: &wire.Command_Write{Write: &wire.Write{
		Session: "s", Epoch: 1, Owner: &wire.Owner{Worker: "w", Incarnation: 2},
		Origin: &wire.Write_Client{Client: &wire.ClientOrigin{Instance: []byte("c"), Seq: 5, Prev: 4, Ack: 3, PushAck: 6}},
		Digest: 7, Follows: true, Seen: 8, Reply: &wire.Reply{Seq: 5, Payload: []byte("p")},
		Changes: []*wire.Change{{Key: "a", Value: []byte("v")}, {Key: "b", Delete: true}},
	}}}
}

func TestPlainWriteIsDecodedByHand(t *testing.T) {
	b, err := proto.Marshal(plainWrite())
	got := decodePlainWrite(b)
	clear(b)
	if err != nil || !proto.Equal(got, plainWrite()) {
		t.Errorf("got %v, %v", got, err)
	}
}

func FuzzUnmarshalEntry(f *testing.F) {
	f.Add(encode(f, plainWrite(), &wire.Command{Kind: &wire.Command_Tick{Tick: &wire.Tick{}}})[1:])
	f.Add(encode(f, plainWrite(), plainWrite())[1:])
	nest := func(b []byte, path ...protowire.Number) []byte {
		for _, field := range path {
			b = protowire.AppendBytes(protowire.AppendTag(nil, field, protowire.BytesType), b)
		}
		return b
	}
	// One field at a time in an entry, a Write, and its owner, client, change and reply.
	for _, path := range [][]protowire.Number{{}, {10, 3}, {3, 10, 3}, {4, 10, 3}, {8, 10, 3}, {10, 10, 3}} {
		for field := protowire.Number(1); field <= 18; field++ {
			f.Add(nest(append(protowire.AppendTag(nil, field, protowire.VarintType), 1), path...))
			f.Add(nest(nest([]byte("text"), field), path...))
			f.Add(nest(nest([]byte{0xff}, field), path...))
		}
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		want := &wire.Entry{}
		wantErr := proto.Unmarshal(b, want)
		got, err := unmarshalEntry(b)
		if (err == nil) != (wantErr == nil) || err == nil && !proto.Equal(got, want) {
			t.Errorf("got %v, %v; want %v, %v", got, err, want, wantErr)
		}
	})
}
