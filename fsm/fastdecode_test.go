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

func plainNodeWrite() *wire.Command {
	c := plainWrite()
	c.GetWrite().Origin = &wire.Write_Node{Node: &wire.NodeOrigin{
		Caller: &wire.Owner{Worker: "v", Incarnation: 9}, Seq: 5, Ack: 3, Renew: true,
		Record: &wire.KeyedCall{KeyHigh: 10, KeyLow: 11, Share: 12, Digest: 13, Secret: 14},
	}}
	return c
}

func TestPlainWriteIsDecodedByHand(t *testing.T) {
	for _, want := range []*wire.Command{plainWrite(), plainNodeWrite()} {
		b, err := proto.Marshal(want)
		got := decodePlainWrite(b)
		clear(b)
		if err != nil || !proto.Equal(got, want) {
			t.Errorf("got %v, %v; want %v", got, err, want)
		}
	}
}

func plainSave() *wire.Command {
	return &wire.Command{Kind: &wire.Command_SaveLogin{SaveLogin: &wire.SaveLogin{
		Session:     "s",
		Record:      &wire.KeyedCall{KeyHigh: 1, KeyLow: 2, Share: 3, Digest: 4},
		Verifier:    []byte("old"),
		NewVerifier: []byte("new"),
		LoadedUser:  "ada",
		User:        "bob",
		Value:       &wire.LoginValue{Data: []byte("data"), TtlUs: 5, DeadlineUs: 6},
		Token:       "t",
		Fields:      []*wire.Change{{Key: "a", Value: []byte("v")}, {Key: "b", Delete: true}},
		ExactTtl:    true,
		MayEvict:    true,
	}}}
}

func TestPlainSaveIsDecodedByHand(t *testing.T) {
	want := plainSave()
	b, err := proto.Marshal(want)
	got := decodePlainSave(b)
	clear(b)
	if err != nil || !proto.Equal(got, want) {
		t.Errorf("got %v, %v; want %v", got, err, want)
	}
}

func FuzzUnmarshalEntry(f *testing.F) {
	f.Add(encode(f, plainWrite(), &wire.Command{Kind: &wire.Command_Tick{Tick: &wire.Tick{}}})[1:])
	f.Add(encode(f, plainWrite(), plainNodeWrite(), plainSave())[1:])
	nest := func(b []byte, path ...protowire.Number) []byte {
		for _, field := range path {
			b = protowire.AppendBytes(protowire.AppendTag(nil, field, protowire.BytesType), b)
		}
		return b
	}
	// One field at a time in an entry, a command, a Write, and its owner, client, node, record, change and reply.
	paths := [][]protowire.Number{{}, {3}, {10, 3}, {3, 10, 3}, {4, 10, 3}, {5, 10, 3}, {4, 5, 10, 3}, {8, 10, 3}, {10, 10, 3}}
	// Likewise in a SaveLogin, and its record, value and field.
	paths = append(paths, [][]protowire.Number{{700, 3}, {2, 700, 3}, {7, 700, 3}, {8, 700, 3}}...)
	for _, path := range paths {
		for field := protowire.Number(1); field <= 18; field++ {
			f.Add(nest(append(protowire.AppendTag(nil, field, protowire.VarintType), 1), path...))
			f.Add(nest(nest([]byte("text"), field), path...))
			f.Add(nest(nest([]byte{0xff}, field), path...))
		}
	}
	// A Write with several origins, each of which sets another number.
	for _, origins := range [][]protowire.Number{{4, 4}, {5, 5}, {4, 5, 4}} {
		var write []byte
		for i, origin := range origins {
			number := append(protowire.AppendTag(nil, protowire.Number(2+i), protowire.VarintType), 1)
			write = append(write, nest(number, origin)...)
		}
		f.Add(nest(write, 10, 3))
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		want := &wire.Entry{}
		wantErr := unmarshalValid(b, entrySchema, want)
		got, err := unmarshalEntry(b)
		if (err == nil) != (wantErr == nil) || err == nil && !proto.Equal(got, want) {
			t.Errorf("got %v, %v; want %v, %v", got, err, want, wantErr)
		}
	})
}
