package table

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"
)

var sampleSum = &Sum[sample]{ID: 250}

func addToSampleSum(tx *Tx, key string, counts Counts) {
	tx.r.sums.add(Key{sampleSum.ID}.Tail(key), counts, Counts{})
}

func checkSums(t *rapid.T, r *Reader, model map[string]Counts, prefix, from string) {
	var got, want []string
	for _, key := range slices.Sorted(maps.Keys(model)) {
		if rest, ok := strings.CutPrefix(key, prefix); ok && rest >= from && model[key] != (Counts{}) {
			want = append(want, fmt.Sprint(rest, model[key]))
		}
	}
	for rest, counts := range sampleSum.Scan(r, Range{Key(prefix), Key(from)}) {
		got = append(got, fmt.Sprint(string(rest), counts))
	}
	if !slices.Equal(got, want) {
		t.Fatalf("the scan of %q from %q has %q, want %q", prefix, from, got, want)
	}
	if got := sampleSum.Get(r, Key(prefix+from)); got != model[prefix+from] {
		t.Fatalf("the sum of %q is %v, want %v", prefix+from, got, model[prefix+from])
	}
}

// A Tx sees its changes of sums at once, and other readers see them after the commit.
func TestSumsEqualMap(t *testing.T) {
	keys := rapid.StringMatching("[ab]{0,2}")
	rapid.Check(t, func(t *rapid.T) {
		tx, model := Open(NewMemory()), map[string]Counts{}
		t.Repeat(map[string]func(*rapid.T){
			"add": func(t *rapid.T) {
				key := keys.Draw(t, "key")
				i := rapid.IntRange(0, 1).Draw(t, "place")
				var added Counts
				added[i] = rapid.Int64Range(-1, 1).Draw(t, "added")
				addToSampleSum(tx, key, added)
				sum := model[key]
				sum[i] += added[i]
				model[key] = sum
			},
			"commit": func(t *rapid.T) {
				tx.Commit()
				checkSums(t, tx.SharedReader(), model, "", "")
			},
			"": func(t *rapid.T) { checkSums(t, tx.Reader(), model, keys.Draw(t, "prefix"), keys.Draw(t, "from")) },
		})
	})
}

// A Loader changes the sums of all rows before its one commit.
func TestDecodedSumsAreBounded(t *testing.T) {
	const sums = decodedSumsMax + 10
	tx := Open(NewMemory())
	for range 2 {
		for i := range sums {
			sampleSum.Get(tx.Reader(), Key(fmt.Sprint("missing ", i)))
			addToSampleSum(tx, fmt.Sprint(i), Counts{1})
			if n := len(tx.r.sums.byKey); n > decodedSumsMax {
				t.Fatalf("%d sums are decoded", n)
			}
		}
	}
	tx.Commit()
	for i := range sums {
		if got := sampleSum.Get(tx.SharedReader(), Key(fmt.Sprint(i))); got != (Counts{2}) {
			t.Fatalf("the sum of %d is %v, want 2", i, got)
		}
	}
}
