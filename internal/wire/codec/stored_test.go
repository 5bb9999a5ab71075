package codec_test

import (
	"bytes"
	"encoding/json"
	"encoding/json/jsontext"
	"errors"
	"math/big"
	"net/netip"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/structpb"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/internal/wire/codec"
)

func store[T any](v T) error {
	_, err := codec.EncodeStored(codec.JSON{}, v, "value", "k")
	return err
}

// set encodes its members in the random order of a map.
type set map[int]bool

func (s set) MarshalJSON() ([]byte, error) {
	var members []int
	for n := range s {
		members = append(members, n)
	}
	return json.Marshal(members)
}

func (s *set) UnmarshalJSON(data []byte) error {
	var members []int
	err := json.Unmarshal(data, &members)
	*s = set{}
	for _, n := range members {
		(*s)[n] = true
	}
	return err
}

type writeOnly int

func (writeOnly) MarshalText() ([]byte, error) { return []byte("red"), nil }

// streamed is like writeOnly, with the method of encoding/json/v2.
type streamed int

func (streamed) MarshalJSONTo(e *jsontext.Encoder) error { return e.WriteToken(jsontext.String("red")) }

type appended int

func (appended) AppendText(b []byte) ([]byte, error) { return append(b, "red"...), nil }

// note encodes an unexported string, and keeps the JSON that it has decoded.
type note struct{ text, source string }

func (n note) MarshalJSON() ([]byte, error) { return json.Marshal(n.text) }

func (n *note) UnmarshalJSON(data []byte) error {
	n.source = string(data)
	return json.Unmarshal(data, &n.text)
}

// registry hides its text from reflection.
type registry struct{ names *sync.Map }

func newRegistry(name string) registry {
	r := registry{new(sync.Map)}
	r.names.Store(0, name)
	return r
}

func (r registry) MarshalJSON() ([]byte, error) {
	name, _ := r.names.Load(0)
	return json.Marshal(name)
}

func (r *registry) UnmarshalJSON(data []byte) error {
	var name string
	err := json.Unmarshal(data, &name)
	*r = newRegistry(name)
	return err
}

// escaped writes a byte that is not UTF-8 as easyjson 0.9 does.
type escaped struct{ Title string }

func (e escaped) MarshalJSON() ([]byte, error) {
	return []byte(`{"Title":"` + strings.ToValidUTF8(e.Title, `\ufffd`) + `"}`), nil
}

// player has a field that JSON leaves out, and that another goroutine may be changing.
type player struct {
	Data  any
	cache map[int]string
}

func (p player) MarshalJSON() ([]byte, error) {
	type plain player
	return json.Marshal(plain(p))
}

// exact only decodes itself. It rounds no number, and turns a nil interface into a nil map.
type exact struct{ Data any }

func (e *exact) UnmarshalJSON(data []byte) error {
	type plain exact
	d := json.NewDecoder(bytes.NewReader(data))
	d.UseNumber()
	err := d.Decode((*plain)(e))
	if e.Data == nil {
		e.Data = map[string]any(nil)
	}
	return err
}

type runes []rune

func (r runes) MarshalText() ([]byte, error) { return []byte(string(r)), nil }

func (r *runes) UnmarshalText(text []byte) error {
	*r = runes(string(text))
	return nil
}

type digest [2]byte

func (d digest) MarshalText() ([]byte, error) { return d[:], nil }

func (d *digest) UnmarshalText(text []byte) error {
	copy(d[:], text)
	return nil
}

type rawText []byte

func (r rawText) MarshalText() ([]byte, error) { return r, nil }

func (r *rawText) UnmarshalText(text []byte) error {
	*r = bytes.Clone(text)
	return nil
}

// ring has a cycle that its encoding leaves out, and does not decode what it encodes.
type ring struct {
	Next *ring
	N    int
}

func (r ring) MarshalJSON() ([]byte, error) { return json.Marshal(map[string]int{"number": r.N}) }

type defaulted struct {
	N int `json:",omitempty"`
}

func (d *defaulted) UnmarshalJSON(data []byte) error {
	type plain defaulted
	d.N = 3
	return json.Unmarshal(data, (*plain)(d))
}

const large = int64(1234567890123456789)

// historical has an offset with seconds, as the zone of Amsterdam had in 1930.
var historical = time.Date(1930, 1, 1, 0, 0, 0, 0, time.FixedZone("AMT", 19*60+32))

func TestValuesThatWouldChangeAreRefused(t *testing.T) {
	type hidden struct{ n int }
	type left struct{ ID int }
	type right struct{ ID int }
	type stamped struct {
		time.Time
		Note string
	}
	type twice struct {
		left
		right
	}
	type shadowed struct {
		ID   int
		Left left `json:",embed"`
	}
	type node struct{ Next *node }
	var deep *node
	for range 10_001 {
		deep = &node{deep}
	}
	cycle := &ring{N: 1}
	cycle.Next = cycle
	for i, c := range []struct {
		err  error
		want string
	}{
		{store(map[string]any{"id": large}), `["id"] would be rounded`},
		{store[any](uint64(1<<53 + 1)), "it would be rounded"},
		{store([]any{[]int64{1234567890123456800}}), "[0][0] would be rounded"},
		{store([]any{json.Number("1234567890123456789")}), "[0] would come back changed"},
		{store([]any{json.RawMessage(`{"id":1234567890123456789}`)}), "would come back changed"},
		{store("\xff\xd8jpeg"), "it is not UTF-8"},
		{store(struct{ Names []string }{[]string{"a", "\xff"}}), "Names[1] is not UTF-8"},
		{store(map[string]int{"\xff": 1}), "a key that is not UTF-8"},
		{store(note{text: "\xff"}), "it is not UTF-8"},
		{store([]note{{text: "\ufffd"}, {text: "\ufffd\xff"}}), "[1] is not UTF-8"},
		{store(rawText("\xff")), "it is not UTF-8"},
		{store(newRegistry("\xff")), "may stand for a byte that is not UTF-8"},
		{store(digest{1, 0xff}), "may stand for a byte that is not UTF-8"},
		{store(player{Data: []string{"\xff"}}), "it is not UTF-8"},
		{store(exact{errors.New("declined")}), "Data is a errors.errorString, which has no exported fields"},
		{store(escaped{"\xff"}), "it is not UTF-8"},
		{store(map[string]any{"body": json.RawMessage("\"\xff\"")}), "is not UTF-8"},
		{store(appended(1)), "could not be read again"},
		{store(map[any]int{1: 1}), "has interfaces or pointers as keys"},
		{store(streamed(1)), "could not be read again"},
		{store(shadowed{ID: 1, Left: left{2}}), "Left.ID would come back changed"},
		{store(&hidden{1}), "no exported fields"},
		{store(map[string]any{"err": errors.New("x")}), "no exported fields"},
		{store(struct{ Err error }{errors.New("x")}), "could not be read again"},
		{store(struct{ N big.Int }{*big.NewInt(5)}), "as in *big.Int"},
		{store(defaulted{}), "no omitempty on a field with a default"},
		{store(deep), "exceeded max depth"},
		{store(cycle), "N would come back changed"},
		{store(writeOnly(1)), "could not be read again"},
		{store(stamped{time.Now(), "x"}), "Note would come back changed"},
		{store(twice{left{1}, right{2}}), "left.ID would come back changed"},
		{store(historical), "it would come back as another instant"},
		{store([]struct{ At *time.Time }{{}, {&historical}}), "[1].At would come back as another instant"},
		{store(map[string]time.Time{"at": historical}), `["at"] would come back as another instant`},
		{store(map[string]any{"at": historical}), `["at"] would come back as another instant`},
		{store(map[time.Time]int{historical: 1}), "has a key that would come back as another instant"},
		{store(struct{ time.Time }{historical}), "Time would come back as another instant"},
	} {
		if wire.CodeOf(c.err) != wire.Code_BAD_PAYLOAD || !strings.Contains(c.err.Error(), c.want) {
			t.Errorf("case %d: got %v, want %q", i, c.err, c.want)
		}
	}
}

func TestValuesThatComeBackAreStored(t *testing.T) {
	type inner struct{ N int }
	type everything struct {
		sync.Mutex
		inner
		ID      int64
		At      time.Time
		Empty   []int `json:",omitempty"`
		Skipped int   `json:"-"`
		Raw     json.RawMessage
		NoRaw   json.RawMessage
		Big     *big.Int
		Addr    netip.Addr
		ByTime  map[time.Time]int
		Set     set
		Next    *everything
		Any     any
		cache   string
	}
	v := &everything{
		inner: inner{1}, ID: large, At: time.Now(), Empty: []int{}, Skipped: 1, cache: "\xff",
		Raw: json.RawMessage(`{"b": 1234567890123456789, "a": "\ufffd<"}`),
		Big: big.NewInt(large), Addr: netip.MustParseAddr("::1"), ByTime: map[time.Time]int{time.Now(): 1},
		Set: set{1: true, 2: true, 3: true, 4: true}, Next: &everything{},
	}
	v.Lock()
	defer v.Unlock()
	type quoted struct {
		ID int64 `json:"id,string"`
	}
	type omitted struct {
		At time.Time `json:",omitzero"`
	}
	for _, v.Any = range []any{
		nil, 7, int64(1 << 53), 1e300, float64(large), float32(0.1), "\ufffd", `\ufffd`, []byte{0xff}, time.Now(), inner{2},
		(*inner)(nil), []string(nil), struct{}{}, json.Number("1.50"), json.RawMessage(`{"b":1.0,"a":2}`), quoted{large},
		historical.UTC(), struct{ time.Time }{time.Now()}, omitted{time.Time{}.In(historical.Location())},
		note{text: "\ufffd"}, rawText("\ufffd"), runes("\ufffd"), newRegistry("tea"), escaped{"\ufffd"},
		player{[]string{"\ufffd"}, map[int]string{1: "\xff"}}, structpb.NewStringValue("\ufffd"), json.RawMessage("[ \"\ufffd<\" ]"),
		map[string]any{"a": []any{1, nil, map[int]bool{1: true}}}, exact{[]string{"\ufffd"}},
	} {
		if err := store(v); err != nil {
			t.Errorf("with %#v: %v", v.Any, err)
		}
	}
	for _, data := range []any{nil, int64(large), []map[string]any{{"id": int64(large)}}} {
		if err := store(exact{data}); err != nil {
			t.Errorf("a type that decodes itself, with %v: %v", data, err)
		}
	}
}

func TestOrdinaryValuesAreNotDecoded(t *testing.T) {
	v := order[part]{Name: `a":{`, Parts: make([]part, 100), ByName: map[string]part{"a": {}}}
	stored, _ := json.Marshal(v)
	allocations := testing.AllocsPerRun(100, func() { _, _ = overwrite(stored, v) })
	if allocations > 20 {
		t.Errorf("a write takes %v allocations", allocations)
	}
}

func TestOrdinaryTimesAreNotDecoded(t *testing.T) {
	v := make([]struct{ At time.Time }, 100)
	for i := range v {
		v[i].At = time.Now().In(time.FixedZone("IST", 330*60))
	}
	plain := testing.AllocsPerRun(10, func() { _, _ = json.Marshal(v) })
	if checked := testing.AllocsPerRun(10, func() { _ = store(v) }); checked > plain+20 {
		t.Errorf("a write takes %v allocations, and its encoding %v", checked, plain)
	}
}
