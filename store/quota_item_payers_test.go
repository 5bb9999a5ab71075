package store

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

// P9: an item counts for the guest who has written it last, whoever deletes it.
func TestItemsAreRefundedToTheirPayers(t *testing.T) {
	type item struct{ user, value string }
	h, rng := newRoom(t), rand.New(rand.NewPCG(3, 4))
	users, items := []string{"", "ada", "bob", "cy", "eve"}, map[string]item{}
	h.ok(h.collectionsCmd(changeItems("m", 0, setItem("first", ""))))
	for range 300 {
		user, key := users[rng.IntN(len(users))], fmt.Sprint(rng.IntN(8))
		value := strings.Repeat("x", 10<<rng.IntN(9))
		change := changeItems("m", 0, setItem(key, value))
		old, exists := items[key]
		items[key] = item{user, value}
		switch {
		case rng.IntN(40) == 0:
			change.Clear, items = true, map[string]item{key: items[key]}
		case exists && rng.IntN(2) == 0:
			change.Items[0] = deleteItem(key, old.value)
			delete(items, key)
		case exists:
			change.Items[0].Replaced = state.Replacing([]byte(old.value))
		}
		h.ok(causedBy(user, h.collectionsCmd(change)))
		for _, guest := range users[2:] {
			want := 0
			for key, i := range items {
				want += asInt(i.user == guest) * state.EntryBytes(key, []byte(i.value))
			}
			if extra := h.usage(guest).Bytes - int64(want); extra < 0 || extra > 200 { // a guest may also have paid for the map
				t.Fatalf("%d bytes count for %s, whose items have %d", h.usage(guest).Bytes, guest, want)
			}
		}
	}
}

func TestFullUserCannotTakeOverTheItemsOfOthers(t *testing.T) {
	h, value := newRoom(t), strings.Repeat("x", userQuota/2)
	h.ok(h.changeBy("eve", sized("eve", userQuota)))
	for i := range 4 {
		item := setItem(fmt.Sprint(i), value)
		h.ok(causedBy("bob", h.collectionsCmd(changeItems("m", 0, item))))
		item = &wire.ItemChange{Key: item.Key, Value: item.Value, Replaced: state.Replacing(item.Value)}
		if h.do(causedBy("eve", h.collectionsCmd(changeItems("m", 0, item)))).GetCode() == wire.Code_QUOTA_EXCEEDED {
			return
		}
	}
	t.Errorf("%d bytes count for Eve", h.usage("eve").Bytes)
}
