package handler_test

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/worker/handler"
	"github.com/baton-cluster/baton/worker/handler/handlertest"
)

func beginInSession(session string) *handler.Tx {
	guard := &handler.Guard{Application: hooksOnly{}}
	return handler.NewOverlay(guard, new(handlertest.Session), 1).Begin(handler.Request{Fence: handler.Fence{Session: session}})
}

func TestOnlyALaterExpulsionRemovesATag(t *testing.T) {
	tx := beginInSession("chat:1")
	tags := []string{"user:eve", "user:bob", "user:ada", "user:bob"}
	if err := errors.Join(tx.Expel("bob"), tx.Expel("eve"), tx.SetListing(tags, 1, nil), tx.Expel("eve")); err != nil {
		t.Fatal(err)
	}
	if got := keep(t, tx).Listing.Tags; !slices.Equal(got, []string{"user:ada", "user:bob"}) {
		t.Errorf("the tags are %q", got)
	}
}

func TestInvalidListings(t *testing.T) {
	var tooMany []string
	for i := range wire.TagsMax + 1 {
		tooMany = append(tooMany, fmt.Sprint(i))
	}
	tx, one := beginInSession("chat:1"), []string{"open"}
	for i, c := range []struct {
		want wire.Code
		err  error
	}{
		{wire.Code_TOO_MANY, tx.SetListing(tooMany, 0, nil)},
		{wire.Code_VALUE_TOO_LARGE, tx.SetListing(one, 0, []byte(strings.Repeat("1", wire.SummaryBytesMax+1)))},
		{wire.Code_BAD_REQUEST, tx.SetListing(one, 0, []byte("title"))},
		{wire.Code_BAD_REQUEST, tx.SetListing(one, wire.OrderMax+1, nil)},
		{wire.Code_BAD_REQUEST, tx.SetListing([]string{""}, 0, nil)},
		{wire.Code_BAD_REQUEST, beginInSession("untyped").SetListing(one, 0, nil)},
	} {
		if wire.CodeOf(c.err) != c.want {
			t.Errorf("case %d: %v, want %v", i, c.err, c.want)
		}
	}
	if l := keep(t, tx).Listing; l != nil {
		t.Errorf("a refusal has set %v", l)
	}
}
