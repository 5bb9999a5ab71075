// The code of docs/guides/back-ends.md.

package guides

import (
	"context"
	"os"
	"strings"

	"github.com/baton-cluster/baton/backend"
)

// AddTeaFromBackend opens a cart, calls it, and returns the number of its items.
func AddTeaFromBackend(ctx context.Context) (int64, error) {
	client, err := backend.New(backend.Config{Nodes: strings.Split(os.Getenv("BATON_NODES"), ","), Token: os.Getenv("BATON_TOKEN")})
	if err != nil {
		return 0, err
	}
	session := client.Session("cart:7")
	if err := session.Open(ctx, backend.OpenOptions{}); err != nil {
		return 0, err
	}
	return Add.Call(ctx, session, Item{SKU: "tea", Cents: 350})
}
