package cli

import (
	"context"
	"encoding/base64"
	"fmt"
	"io"
	"unicode/utf8"

	"github.com/spf13/cobra"

	"github.com/baton-cluster/baton/admin"
)

// itemsListed is the default of --limit for "session items".
const itemsListed = 100

func newSessionItemsCmd(con *console) *cobra.Command {
	var req admin.ItemsRequest
	cmd := &cobra.Command{
		Use:     "items ID COLLECTION",
		Short:   "Print a page of a session's list or map",
		Long:    "Prints items of a collection; `baton session show` lists the collections. The session's user does not notice.\n" + operatorHelp,
		Example: "  baton session items chat:7 messages --reverse --limit 10\n  baton session items doc:7 blocks --prefix a --after a7 --json",
		Args:    cobra.ExactArgs(2),
	}
	f := cmd.Flags()
	f.StringVar(&req.After, "after", "", "only greater keys, or higher numbers")
	f.StringVar(&req.Before, "before", "", "only lower keys or numbers")
	f.StringVar(&req.Prefix, "prefix", "", "only keys of a map that begin with this")
	f.BoolVar(&req.Reverse, "reverse", false, "begin with the last item of a list")
	f.IntVar(&req.Limit, "limit", itemsListed, "at most this many, up to 1000")
	return bindAdminCall(con, cmd, func(ctx context.Context, a *admin.Client, args []string) (admin.ItemPage, error) {
		req.ID, req.Collection = args[0], args[1]
		return a.ReadItems(ctx, req)
	}, func(con *console, page admin.ItemPage) { printItems(con, page, req.Reverse) })
}

// itemJSON is one line of `session items --json`. A value that is not valid UTF-8 is in Base64 instead of Value.
type itemJSON struct {
	Key    string `json:"key"`
	Value  string `json:"value"`
	Base64 string `json:"value_base64,omitempty"`
}

func printItems(con *console, page admin.ItemPage, reverse bool) {
	for _, item := range page.Items {
		out := itemJSON{Key: item.Key, Value: string(item.Value)}
		if !utf8.Valid(item.Value) {
			out.Value, out.Base64 = "", base64.StdEncoding.EncodeToString(item.Value)
		}
		con.print(out, func(w io.Writer) {
			fmt.Fprintf(w, "%s\t%s\n", quoteUnlessPrintable(item.Key), quoteUnlessPrintable(string(item.Value)))
		})
	}
	flag := "--after"
	if page.More {
		if reverse {
			flag = "--before"
		}
		con.logf("there are more items: continue with %s %q", flag, page.Items[len(page.Items)-1].Key)
	}
}
