package admin

import "context"

// The values of CollectionInfo.Kind.
const (
	KindList = "list"
	KindMap  = "map"
)

// CollectionInfo describes a list or a map of a session.
type CollectionInfo struct {
	Name  string `json:"name"`
	Kind  string `json:"kind"` // KindList or KindMap
	Items uint64 `json:"items"`
	Last  uint64 `json:"last,omitempty"` // of a list: the number of the last item that was appended
	Bytes uint64 `json:"bytes"`          // of keys and values, and 64 for each item
}

// ItemsRequest selects the items that ReadItems returns.
type ItemsRequest struct {
	ID string `json:"id"`
	// Collection is a name in SessionContents. The collection of an app is also found without its prefix.
	Collection string `json:"collection"`
	// After and Before select only greater and only lower keys. In a list they are numbers, in decimal.
	After   string `json:"after,omitempty"`
	Before  string `json:"before,omitempty"`
	Prefix  string `json:"prefix,omitempty"`  // only in a map
	Reverse bool   `json:"reverse,omitempty"` // only in a list
	Limit   int    `json:"limit,omitempty"`   // up to 1000, which 0 stands for
	By      string `json:"by,omitempty"`
}

// ItemPage is a part of a collection. It ends before its items exceed 512 KiB, unless that is its first item.
type ItemPage struct {
	Collection CollectionInfo `json:"collection"`
	// Items has the values too. The key of a list's item is its number, in decimal.
	Items []KeyValue `json:"items"`
	// More is set if the request selects further items. Pass the last key as After, or as Before in reverse.
	More bool `json:"more"`
}

// ReadItems returns a page of a collection, linearizably. Like ReadSession, it does not attach. It fails with
// KEY_NOT_FOUND if the session has no such collection.
func (a *Client) ReadItems(ctx context.Context, req ItemsRequest) (ItemPage, error) {
	return call(ctx, a, MethodReadItems, req)
}
