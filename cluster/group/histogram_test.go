package group

import "testing"

func TestHistograms(t *testing.T) {
	t.Parallel()
	var h histogram
	for _, v := range []uint64{0, 1, 2, 3, 4, 255} {
		h.add(v)
	}
	want := []Bucket{{0, 1}, {1, 1}, {3, 2}, {7, 1}, {15, 0}, {31, 0}, {63, 0}, {127, 0}, {255, 1}}
	got := h.buckets()
	if len(got) != len(want) {
		t.Fatalf("%v", got)
	}
	for i := range want {
		if got[i] != want[i] {
			t.Errorf("bucket %d: %v, want %v", i, got[i], want[i])
		}
	}
}
