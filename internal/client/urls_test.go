package client

import (
	"testing"
	"time"
)

func TestQUICWinsWhileItWorks(t *testing.T) {
	const url, port = "https://a", "a:1"
	book := newAddressBook([]string{url, port}, 0)
	expect := func(avoid, want string) {
		t.Helper()
		for range 2 {
			if picked, _ := book.pick(new(int), 0, avoid); picked != want || book.pickSeed(new(int), 0, avoid) != want {
				t.Errorf("a client that avoids %q does not always pick %s", avoid, want)
			}
		}
	}
	expect("", port)
	book.health.suspect(port, time.Second)
	expect("", url)
	expect(url, url)
	book.markReached(port)
	expect("", port)
}
