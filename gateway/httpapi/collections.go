package httpapi

import (
	"encoding/json"

	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/wire"
)

// collectionJSON describes a collection as the admin API does.
type collectionJSON struct {
	Name  string `json:"name"`
	Kind  string `json:"kind"`
	Items uint64 `json:"items"`
	Last  uint64 `json:"last,omitempty"`
	Bytes uint64 `json:"bytes"`
}

func (x *exchange) serveCollections() error {
	reply, err := x.query(wire.ReadMethod, nil)
	if err != nil {
		return err
	}
	page, list := &wire.Page{}, []collectionJSON{}
	if err := proto.Unmarshal(reply, page); err != nil {
		return wire.Errorf(wire.Code_INTERNAL, "the owner's description of the collections is invalid: %w", err)
	}
	for _, l := range page.GetCollections() {
		if wire.IsStreamList(l.GetName()) || wire.IsJournal(l.GetName()) {
			continue
		}
		kind := "map"
		if l.GetList() {
			kind = "list"
		}
		list = append(list, collectionJSON{l.GetName(), kind, l.GetCount(), l.GetLast(), l.GetBytes()})
	}
	body, err := json.Marshal(list)
	if err == nil {
		x.writeReply(body)
	}
	return err
}
