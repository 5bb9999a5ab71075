package table

import (
	"bytes"
	"maps"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"
)

func checkSource(t *rapid.T, src Source, model map[string][]byte, from string) {
	want := slices.DeleteFunc(slices.Sorted(maps.Keys(model)), func(key string) bool { return key < from })
	var got []string
	src.Scan([]byte(from), nil, func(key, value []byte) bool {
		got = append(got, string(key))
		if !bytes.Equal(value, model[string(key)]) {
			t.Fatalf("the scan has a wrong value for %q", key)
		}
		return true
	})
	if !slices.Equal(got, want) {
		t.Fatalf("the scan from %q has the keys %q, want %q", from, got, want)
	}
	stored, has := model[from]
	if value, ok := src.Get([]byte(from)); ok != has || !bytes.Equal(value, stored) {
		t.Fatalf("Get(%q) returns %d bytes and %v, want %d and %v", from, len(value), ok, len(stored), has)
	}
}

func TestMemoryEqualsMap(t *testing.T) {
	// Keys share long prefixes, and values are on both sides of the size of a block.
	keys := rapid.Custom(func(t *rapid.T) string {
		prefix := rapid.SampledFrom([]string{"", "a", "12345678"}).Draw(t, "prefix")
		return prefix + string(rapid.SliceOfN(rapid.SampledFrom([]byte{0, 1, 'a', 0xff}), 1, 3).Draw(t, "rest"))
	})
	sizes := rapid.SampledFrom([]int{0, 1, 60, 127, 128, 300, blockBytesMax, 5 * blockBytesMax})
	rapid.Check(t, func(t *rapid.T) {
		m, model, serial := NewMemory(), map[string][]byte{}, byte(0)
		view, viewModel := m.View(), map[string][]byte{}
		var held, copies [][]byte // what the engine has returned must never change
		hold := func(b []byte) { held, copies = append(held, b), append(copies, slices.Clone(b)) }
		checkOld := func(key string, old []byte, existed bool) {
			hold(old)
			if want, had := model[key]; existed != had || !bytes.Equal(old, want) {
				t.Fatalf("the former value of %q is wrong", key)
			}
		}
		set := func(t *rapid.T) {
			for _, key := range rapid.SliceOfN(keys, 1, 10).Draw(t, "keys") {
				serial++
				value := bytes.Repeat([]byte{serial}, sizes.Draw(t, "size"))
				old, existed := m.Swap([]byte(key), value, nil)
				checkOld(key, old, existed)
				model[key] = slices.Clone(value)
				clear(value) // the engine has a copy
			}
		}
		t.Repeat(map[string]func(*rapid.T){
			"set": set,
			"delete": func(t *rapid.T) {
				for _, key := range rapid.SliceOfN(keys, 1, 20).Draw(t, "keys") {
					old, existed := m.Take([]byte(key), nil)
					checkOld(key, old, existed)
					delete(model, key)
				}
			},
			"view": func(*rapid.T) { view, viewModel = m.View(), maps.Clone(model) },
			"discard": func(t *rapid.T) {
				prefix := keys.Draw(t, "prefix")
				m.Discard([]byte(prefix))
				maps.DeleteFunc(model, func(key string, _ []byte) bool { return strings.HasPrefix(key, prefix) })
			},
			"": func(t *rapid.T) {
				from := keys.Draw(t, "from")
				checkSource(t, m, model, "")
				checkSource(t, m, model, from)
				checkSource(t, view, viewModel, from)
				if !slices.EqualFunc(held, copies, bytes.Equal) {
					t.Fatal("a slice that the engine has returned has changed")
				}
				m.Scan([]byte(from), nil, func(key, value []byte) bool {
					got, _ := m.Get(key)
					hold(key)
					hold(value)
					hold(got)
					return false
				})
			},
		})
	})
}

// The rows of a million idle sessions must not be an object each.
func TestSmallEntriesShareBlocks(t *testing.T) {
	const entries = 1000
	m := NewMemory()
	for i := range uint64(entries) {
		m.Set(NewKey().Uint(i), make([]byte, 20))
	}
	if n := m.tree.Len(); n > entries/8 {
		t.Errorf("%d entries take %d blocks", entries, n)
	}
}
