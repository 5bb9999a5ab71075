package table

import (
	"bytes"
	"reflect"
	"testing"
)

type sample struct {
	number uint64
	signed int64
	count  int
	text   string
	data   []byte
	list   []string
	added  bool // by a later version
}

func sampleTable(withAdded bool) *Table[sample] {
	samples := &Table[sample]{
		Name: "samples",
		Key:  func(k Key, _ *sample) Key { return k },
		Code: func(s *sample, c *Coder) {
			c.Uint(&s.number)
			c.Int(&s.signed)
			Number(c, &s.count)
			c.String(&s.text)
			c.Bytes(&s.data)
			List(c, &s.list, func(p *string, c *Coder) { c.String(p) })
			if withAdded {
				c.Bool(&s.added)
			}
		},
	}
	samples.schema = newSchema(samples) // without Declare, which would claim an id
	return samples
}

func TestRowsComeBack(t *testing.T) {
	samples := sampleTable(true)
	for _, want := range []*sample{{}, {added: true}, {list: []string{"", ""}}, {1 << 63, -1 << 63, 300, "text", []byte{0}, []string{"a", ""}, false}} {
		if got, err := samples.Decode(nil, samples.Encode(want)); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("%+v comes back as %+v, %v", want, got, err)
		}
	}
}

func TestAppendedFieldKeepsTheEncoding(t *testing.T) {
	earlier, later := sampleTable(false), sampleTable(true)
	row := &sample{number: 7, text: "text"}
	if !bytes.Equal(earlier.Encode(row), later.Encode(row)) {
		t.Error("a field that holds zero changes the encoding")
	}
	row.added = true
	if _, err := earlier.Decode(nil, later.Encode(row)); err == nil {
		t.Error("a row with an unknown field is accepted")
	}
}

func TestMalformedRowsAreRefused(t *testing.T) {
	for name, value := range map[string][]byte{
		"unfinished number": {0x80},
		"negative count":    {0, 0, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 1},
		"short text":        {0, 0, 0, 5, 'a'},
		"long list":         {0, 0, 0, 0, 0, 0xff, 0xff, 0x7f},
	} {
		if row, err := sampleTable(true).Decode(nil, value); err == nil {
			t.Errorf("%s: decoded as %+v", name, row)
		}
	}
}
