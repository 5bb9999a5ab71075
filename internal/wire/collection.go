package wire

import (
	"strconv"
	"strings"
)

// Limits of collections.
const (
	// CollectionsMax bounds the collections of a session, which its header describes.
	CollectionsMax = 32
	// CollectionNameBytesMax bounds the name of a collection.
	CollectionNameBytesMax = 64
	// ItemBytesDefault is the default limit on the items of one session.
	ItemBytesDefault = 1 << 30
	// ItemChangesMax bounds the items that one Write changes, so that it applies in milliseconds (S6).
	ItemChangesMax = 4096
	// PageItemsMax and PageBytesMax bound a Page of items, which holds one item in any case. A page of that size fits
	// the reply of a query, also in base64.
	PageItemsMax = 1000
	PageBytesMax = 512 << 10
	// ListNumberMax bounds the numbers in a list, so that they are exact in every JSON reader.
	ListNumberMax = 1<<53 - 1
)

// AppCollectionPrefix begins the names of the collections of apps. No collection of a handler in Go has such a name.
const AppCollectionPrefix = "app:"

// ReadMethod is the method that a node queries with a Read. Its reply is a Page.
const ReadMethod = "baton.read"

// IsCollectionName reports whether name has 1 to CollectionNameBytesMax ASCII letters, digits, and any of "_.-:".
func IsCollectionName(name string) bool {
	return name != "" && len(name) <= CollectionNameBytesMax && !strings.ContainsFunc(name, func(r rune) bool {
		return !('a' <= r && r <= 'z' || 'A' <= r && r <= 'Z' || '0' <= r && r <= '9' || strings.ContainsRune("_.-:", r))
	})
}

// ListKey returns the key of a list's item: a letter for the number of digits, and then the digits. So the keys sort
// like the numbers.
func ListKey(n uint64) string {
	key := strconv.AppendUint(make([]byte, 1, 21), n, 10)
	key[0] = 'a' + byte(len(key)-2)
	return string(key)
}

// ListNumber is the inverse of ListKey. It returns 0 for any other key.
func ListNumber(key string) uint64 {
	if len(key) < 2 || int(key[0]) != 'a'+len(key)-2 || key[1] == '0' {
		return 0
	}
	n, err := strconv.ParseUint(key[1:], 10, 64)
	if err != nil {
		return 0
	}
	return n
}

// First returns the number of a list's first item. If the list is empty, that is the number of its next item.
func (c *Collection) First() uint64 { return c.GetLast() - c.GetCount() + 1 }
