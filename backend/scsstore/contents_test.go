package scsstore

import (
	"maps"
	"testing"
)

func TestOnlyReplacedValuesSurelyDiffer(t *testing.T) {
	type cart struct{ items int }
	shallow := map[string]any{"count": 1, "names": []string{"a"}, "cart": &cart{1}}
	for _, c := range []struct {
		name   string
		value  any
		differ bool
	}{
		{"count", 1, false},
		{"count", 2, true},
		{"new", "", true},
		{"names", []string{"a", "b"}, true},
		{"names", []string{"b"}, false},
		{"cart", &cart{2}, false},
	} {
		values := maps.Clone(shallow)
		values[c.name] = c.value
		if surelyDiffer(shallow, values) != c.differ || surelyDiffer(nil, values) {
			t.Errorf("%s = %#v: want %t", c.name, c.value, c.differ)
		}
	}
}
