package localcluster

import (
	"context"
	"net/http"

	"github.com/baton-cluster/baton/admin"
)

// itemsShown is how many items of a collection the page shows: the last of a list, and the first of a map.
const itemsShown = 50

// pageSession holds the values of a session, which the dashboard does not show.
type pageSession struct {
	Keys        []admin.KeyValue    `json:"keys"`
	Collections []admin.ItemPage    `json:"collections"`
	Failures    []admin.FailureInfo `json:"failures"`
}

// showSession serves the values of a session. Each read is an operator's act, so the page asks only after a change.
func (p *Page) showSession(w http.ResponseWriter, r *http.Request) {
	ctx, cancel := context.WithTimeout(r.Context(), AdminTimeout)
	defer cancel()
	out, err := readSession(ctx, p.admin, r.URL.Query().Get("id"))
	if err != nil {
		http.Error(w, err.Error(), http.StatusConflict)
		return
	}
	writeJSON(w, out)
}

func readSession(ctx context.Context, a *admin.Client, id string) (out pageSession, err error) {
	info, err := a.Session(ctx, id)
	if err != nil || info.Contents == nil {
		return out, err
	}
	content, err := a.ReadSession(ctx, admin.ReadRequest{ID: id, Values: true, By: "the page"})
	if err != nil {
		return out, err
	}
	out = pageSession{Keys: content.Keys, Collections: []admin.ItemPage{}, Failures: info.Contents.Failures}
	for _, c := range info.Contents.Collections {
		page, err := a.ReadItems(
			ctx,
			admin.ItemsRequest{ID: id, Collection: c.Name, Reverse: c.Kind == admin.KindList, Limit: itemsShown, By: "the page"},
		)
		if err != nil {
			return out, err
		}
		out.Collections = append(out.Collections, page)
	}
	return out, nil
}
