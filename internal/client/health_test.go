package client

import (
	"slices"
	"testing"
	"time"
)

func TestHealthTransitions(t *testing.T) {
	var table healthTable
	want := func(addr string, now time.Duration, h health) {
		t.Helper()
		if got := table.get(addr, now); got != h {
			t.Fatalf("%s at %d has health %d, want %d", addr, now, got, h)
		}
	}
	want("a", 0, healthy)
	table.suspect("a", 10)
	table.suspect("a", 5) // does not shorten the suspicion
	want("a", 9, suspected)
	want("b", 9, healthy)
	want("a", 10, unconfirmed)
	want("a", time.Hour, unconfirmed)
	table.suspect("a", 20)
	want("a", 15, suspected)
	table.trust("a")
	want("a", 15, healthy)

	table.suspect("a", 30)
	table.suspect("b", 30)
	table.retain([]string{"b"})
	want("a", 25, healthy)
	want("b", 25, suspected)
}

// TestHellosBackOff checks the times of the Hellos to an address that never responds.
func TestHellosBackOff(t *testing.T) {
	var table healthTable
	table.suspect("a", time.Second)
	var got []int
	for second := range 100 {
		if table.nextHello(time.Duration(second)*time.Second) == "a" {
			got = append(got, second)
		}
	}
	if want := []int{3, 5, 9, 17, 33, 63, 93}; !slices.Equal(got, want) {
		t.Errorf("Hellos at seconds %v, want %v", got, want)
	}
	table.trust("a")
	if addr := table.nextHello(time.Hour); addr != "" {
		t.Errorf("a Hello is due for the healthy address %s", addr)
	}
}

func TestLookupsInStepEachTryAllNodes(t *testing.T) {
	addrs := []string{"a:1", "b:1", "c:1"}
	book := newAddressBook(addrs, 0)
	turns, tried := make([]int, len(addrs)), make([][]string, len(addrs))
	for range addrs {
		for i := range turns {
			tried[i] = append(tried[i], book.pickSeed(&turns[i], 0, ""))
		}
	}
	for _, list := range tried {
		if !slices.Equal(slices.Sorted(slices.Values(list)), addrs) {
			t.Errorf("a lookup has tried %v", list)
		}
	}
}
