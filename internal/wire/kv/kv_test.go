package kv_test

import (
	"bytes"
	"testing"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/internal/wire/kv"
)

func TestFieldsReverseJoin(t *testing.T) {
	t.Parallel()
	in := [][]byte{[]byte("key"), {}, bytes.Repeat([]byte("v"), 300)}
	out, err := kv.DecodeFields(kv.EncodeFields(in...), len(in))
	if err != nil {
		t.Fatal(err)
	}
	for i := range in {
		if !bytes.Equal(in[i], out[i]) {
			t.Errorf("field %d: %q, want %q", i, out[i], in[i])
		}
	}
	for name, p := range map[string][]byte{
		"nothing": nil, "too few": kv.EncodeFields([]byte("a")), "too many": kv.EncodeFields([]byte("a"), []byte("b"), []byte("c")),
		"length past the end": {200, 1, 'x'}, "endless length": bytes.Repeat([]byte{0xff}, 11),
	} {
		if _, err := kv.DecodeFields(p, 2); wire.CodeOf(err) != wire.Code_BAD_REQUEST {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func FuzzFields(f *testing.F) {
	f.Add(kv.EncodeFields([]byte("k"), []byte("v")), 2)
	f.Add([]byte{0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 1}, 1)
	f.Fuzz(func(t *testing.T, p []byte, n int) {
		if n < 0 || n > 8 {
			return
		}
		got, err := kv.DecodeFields(p, n)
		if err != nil {
			return
		}
		total := 0
		for _, g := range got {
			total += len(g)
		}
		if len(got) != n || total > len(p) {
			t.Fatalf("%d fields of %d bytes out of %d", len(got), total, len(p))
		}
	})
}
