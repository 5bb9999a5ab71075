package table

import (
	"bytes"
	"cmp"
	"testing"

	"pgregory.net/rapid"
)

func TestKeysSortLikeTheirFields(t *testing.T) {
	type fields struct {
		text, reversed, tail string
		number               uint64
	}
	texts := rapid.Map(rapid.SliceOfN(rapid.SampledFrom([]byte{0, 1, 2, 'a', 0xff}), 0, 3), func(b []byte) string { return string(b) })
	draw := func(t *rapid.T) (fields, Key) {
		f := fields{
			texts.Draw(t, "text"),
			texts.Draw(t, "reversed"),
			texts.Draw(t, "tail"),
			rapid.SampledFrom([]uint64{0, 1, 255, 256, 1 << 63}).Draw(t, "number"),
		}
		return f, NewKey().Text(f.text).Uint(f.number).Reversed(NewKey().Text(f.reversed)).Tail(f.tail)
	}
	rapid.Check(t, func(t *rapid.T) {
		a, keyA := draw(t)
		for range 50 {
			b, keyB := draw(t)
			want := cmp.Or(
				cmp.Compare(a.text, b.text),
				cmp.Compare(a.number, b.number),
				cmp.Compare(b.reversed, a.reversed),
				cmp.Compare(a.tail, b.tail),
			)
			if got := bytes.Compare(keyA, keyB); got != want {
				t.Fatalf("the keys of %#v and %#v compare as %d, want %d", a, b, got, want)
			}
		}
		text, rest := keyA.CutText()
		if number, _ := rest.CutUint(); text != a.text || number != a.number {
			t.Fatalf("the key of %#v begins with %q and %d", a, text, number)
		}
	})
}
