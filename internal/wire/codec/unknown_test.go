package codec_test

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/internal/wire/codec"
)

func overwrite[T any](stored []byte, v T) ([]byte, error) {
	return codec.EncodeOver(codec.JSON{}, v, func() ([]byte, error) { return stored, nil }, "value", "k")
}

type part struct {
	ID    int
	Count int `json:"count,omitempty"`
}

// newPart is part in a later build. Its new field has a name that the older build knows elsewhere.
type newPart struct {
	part
	Name int64 `json:",omitempty"`
}

type order[P any] struct {
	Name   string
	Main   P
	Spare  *P `json:",omitempty"`
	Parts  []P
	ByName map[string]P
}

// change makes the change with the given number.
func change[P any](o *order[P], number, n int, base func(*P) *part) {
	var fresh P
	base(&fresh).ID = 100 + n
	i := n % len(o.Parts)
	key := fmt.Sprint(n % 3)
	switch number {
	case 0:
		o.Name = key
	case 1:
		base(&o.Main).Count = n % 2
	case 2:
		o.Parts = slices.Insert(o.Parts, i, fresh)
	case 3:
		slices.Reverse(o.Parts)
	case 4:
		p := o.ByName[key]
		base(&p).Count++
		o.ByName[key] = p
	case 5:
		base(&o.Parts[i]).Count++
	case 6:
		o.Parts = slices.Delete(o.Parts, i, i+1)
	case 7:
		delete(o.ByName, key)
	case 8:
		o.Spare = nil
	}
}

// An older and a newer build make the same changes. The older one gets the same result, unless it may have changed an
// element that has the new field.
func TestOlderTypeWritesWhatNewerTypeWrites(t *testing.T) {
	for seed := range uint64(2000) {
		r := rand.New(rand.NewPCG(seed, 0))
		id := 0
		draw := func() newPart {
			id++
			return newPart{part{id, r.IntN(2)}, r.Int64N(2) * (large + int64(id))}
		}
		want := order[newPart]{`"}:\`, draw(), new(draw()), []newPart{draw(), draw(), draw()}, map[string]newPart{"0": draw(), "1": draw()}}
		stored, _ := json.Marshal(want)
		var older order[part]
		_ = json.Unmarshal(stored, &older)

		before := slices.Clone(want.Parts)
		numbers := r.Perm(9)[:2]
		if numbers[0] == 7 && numbers[1] == 4 {
			continue // that could add a deleted entry again, which then has its place back
		}
		for _, number := range numbers {
			n := r.IntN(60)
			change(&older, number, n, func(p *part) *part { return p })
			change(&want, number, n, func(p *newPart) *part { return &p.part })
		}
		mustFail := slices.ContainsFunc(before, func(p newPart) bool { return p.Name != 0 && !slices.Contains(want.Parts, p) }) &&
			slices.ContainsFunc(want.Parts, func(p newPart) bool { return !slices.Contains(before, p) })
		data, err := overwrite(stored, older)
		var got order[newPart]
		_ = json.Unmarshal(data, &got)
		switch {
		case mustFail && wire.CodeOf(err) == wire.Code_BAD_PAYLOAD:
		case mustFail || err != nil || !reflect.DeepEqual(got, want):
			t.Fatalf("seed %d: %s became %s, %v; want %+v, or a refusal: %v", seed, stored, data, err, want, mustFail)
		}
	}
}

// renamed reads a former name of its field, which wins over the present one.
type renamed struct{ New int }

func (r *renamed) UnmarshalJSON(data []byte) error {
	var both struct{ New, Old int }
	err := json.Unmarshal(data, &both)
	r.New = max(both.New, both.Old)
	return err
}

func TestUnknownFields(t *testing.T) {
	type sparse struct {
		N    int
		Part part `json:",omitzero"`
	}
	write := func(data []byte, err error) string { return fmt.Sprint(string(data), err) }
	for _, c := range []struct{ got, want string }{
		{write(overwrite([]byte(`{"id" : 1, "x": "\ud800"}`), part{ID: 2})), `{"ID":2,"x":"\ud800"}`},
		{write(overwrite([]byte(`[{"ID":1,"COUNT":0}]`), []part{{ID: 2}})), `[{"ID":2}]`},
		{write(overwrite([]byte(`{"Part":{"x":1}}`), sparse{N: 1})), `{"N":1,"Part":{"x":1}}`},
		{write(overwrite([]byte(`[{"ID":1,"x":1},{"ID":1,"x":2}]`), []part{{ID: 1}, {}, {ID: 1}})), `[{"ID":1,"x":1},{"ID":0},{"ID":1,"x":2}]`},
		{write(overwrite([]byte(`[{"ID":1,"x":1},{"ID":1}]`), []part{{ID: 1}})), `[0] may have been changed`},
		{write(overwrite([]byte(`[{"ID":1,"x":1},{"ID":1,"x":1}]`), []part{{ID: 1}})), `[{"ID":1,"x":1}]`},
		{write(overwrite([]byte(`[{"ID":1,"a": null }]`), []part{{ID: 2}})), `[{"ID":2}]`},
		{write(overwrite([]byte(`[{"ID":1,"a":false,"b":null}]`), []part{{ID: 2}})), `the unknown field "a"`},
		{write(overwrite([]byte(`{"ID":1,"x":false}`), part{ID: 2})), `{"ID":2,"x":false}`},
		{write(overwrite([]byte(`[{"ID":1,"x":1}]`), []part(nil))), `null<nil>`},
		{write(overwrite([]byte(`{"N":1,"Part":{"ID":1,"x":1}}`), sparse{N: 1})), `{"N":1}`},
		{write(overwrite([]byte(`{"a":1}`), map[string]any{"b": 2})), `{"b":2}`},
		{write(overwrite([]byte(`{"ID":"a","x":1}`), part{})), "its type cannot read"},
		{write(overwrite([]byte(`{"New":1,"x":1}`), renamed{2})), `{"New":2,"x":1}`},
		{write(overwrite([]byte(`{"Old":5}`), renamed{2})), "a stored field that is never written"},
	} {
		if !strings.Contains(c.got, c.want) {
			t.Errorf("got %s, want %s", c.got, c.want)
		}
	}
}

func TestDecodeAllOverlooksOnlyNullFields(t *testing.T) {
	for data, want := range map[string]string{
		`{"name":"a","Main":{"COUNT":1},"ByName":{"x":{}}}`: "<nil>",
		`{"x":null,"Parts":[{"x":null}]}`:                   "<nil>",
		`{"x":0,"y":null}`:                                  `the field "x"`,
		`{"Parts":[{"x":true},{"y":null}]}`:                 `the field "x"`,
		`{"ByName":{"a":{"x":[]},"b":{"y":null}}}`:          `the field "x"`,
	} {
		if _, err := codec.DecodeAll[order[part]](codec.JSON{}, []byte(data), "result", "k"); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%s: got %v, want %s", data, err, want)
		}
	}
}
