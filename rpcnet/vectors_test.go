package rpcnet

import (
	"encoding/hex"
	"encoding/json"
	"maps"
	"os"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/wire"
)

// TestProtocolVectors holds this package against docs/protocol.json, which clients in
// other languages are tested with.
func TestProtocolVectors(t *testing.T) {
	raw, err := os.ReadFile("../docs/protocol.json")
	if err != nil {
		t.Fatal(err)
	}
	var vectors struct {
		Version uint32
		Frames  []struct {
			Kind, From, About, Hex string
			Unusual                bool
		}
		Stream  struct{ Messages, Frames []string }
		Again   []string
		Ended   []string
		Secrets map[string]string
		Codes   map[string]int32
	}
	if err := json.Unmarshal(raw, &vectors); err != nil {
		t.Fatal(err)
	}
	if vectors.Version != wire.Version {
		t.Errorf("the file is for version %d, this is version %d", vectors.Version, wire.Version)
	}
	for _, v := range vectors.Frames {
		b, err := hex.DecodeString(v.Hex)
		if err != nil {
			t.Fatal(err)
		}
		var f proto.Message
		if v.From == "client" {
			f, err = decodeClientFrame(b)
		} else {
			f, err = DecodeServerFrame(b)
		}
		if err != nil {
			t.Errorf("%s, %s: %v", v.Kind, v.About, err)
			continue
		}
		m := f.ProtoReflect()
		if kind := m.WhichOneof(m.Descriptor().Oneofs().Get(0)); string(kind.Name()) != v.Kind {
			t.Errorf("%s, %s: decoded as %s", v.Kind, v.About, kind.Name())
		}
		if v.Unusual {
			continue // it is for decoding
		}
		if again, err := encodeFrame(nil, f, wire.FrameBytesMax); err != nil || hex.EncodeToString(again[frameHeaderBytes:]) != v.Hex {
			t.Errorf("%s, %s: encoded as %x, %v", v.Kind, v.About, again, err)
		}
	}
	stream := hex.NewDecoder(strings.NewReader(strings.Join(vectors.Stream.Messages, "")))
	for _, want := range vectors.Stream.Frames {
		if b, err := ReadFrame(stream, wire.FrameBytesMax, nil); err != nil || hex.EncodeToString(b) != want {
			t.Errorf("the stream has the frame %x, %v; want %s", b, err, want)
		}
	}
	whole, _ := hex.DecodeString(vectors.Secrets["close"])
	for _, p := range []wire.Permission{wire.Permission_PERMISSION_CALL, wire.Permission_PERMISSION_LISTEN} {
		if got := hex.EncodeToString(wire.NarrowSecret(whole, p)); got != vectors.Secrets[p.Label()] {
			t.Errorf("the secret for %s is %s", p.Label(), got)
		}
	}
	codes := map[string]int32{}
	for number := range wire.Code_name {
		c := wire.Code(number)
		codes[c.Label()] = number
		if again := slices.Contains(vectors.Again, c.Label()); again != c.Retryable() {
			t.Errorf("again has %s: %v", c.Label(), again)
		}
		if ended := slices.Contains(vectors.Ended, c.Label()); ended != c.EndsSession() {
			t.Errorf("ended has %s: %v", c.Label(), ended)
		}
	}
	if !maps.Equal(codes, vectors.Codes) {
		t.Errorf("the file's codes are not those of code.proto; they should be %v", codes)
	}
}
