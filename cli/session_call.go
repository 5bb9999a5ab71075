package cli

import (
	"context"
	"encoding/json"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"github.com/baton-cluster/baton"
)

// callJSON is the output of "session call". A reply that is not JSON is in Base64 instead of Reply.
type callJSON struct {
	Reply  json.RawMessage `json:"reply"`
	Base64 []byte          `json:"reply_base64,omitempty"`
	writeJSON
}

func newSessionCallCmd(con *console) *cobra.Command {
	var query bool
	cmd := &cobra.Command{
		Use:     "call ID METHOD [JSON]",
		Short:   "Call a method of the application, and print its reply",
		Example: "  BATON_SECRET=… baton session call cart:7 add '{\"sku\":\"tea\"}'\n  BATON_SECRET=… baton session call cart:7 items --query",
		Args: func(cmd *cobra.Command, args []string) error {
			if len(args) == 3 && !json.Valid([]byte(args[2])) {
				return fmt.Errorf("the input %q is not JSON: a text needs double quotes", args[2])
			}
			return cobra.RangeArgs(2, 3)(cmd, args)
		},
	}
	cmd.Flags().BoolVar(&query, "query", false, "run a read-only method")
	return bindSessionCall(con, cmd, func(ctx context.Context, s *baton.Session, args []string) (err error) {
		var input []byte
		if len(args) == 2 {
			input = []byte(args[1])
		}
		var r baton.Reply
		if query {
			r, err = s.Query(ctx, args[0], input)
		} else {
			r, err = s.Call(ctx, args[0], input)
		}
		if err != nil {
			return err
		}
		out := callJSON{Reply: r.Payload, writeJSON: toWriteJSON(r)}
		if !json.Valid(r.Payload) {
			out.Reply, out.Base64 = nil, r.Payload
		}
		con.print(out, func(w io.Writer) {
			if len(r.Payload) == 0 {
				r.Payload = []byte("null")
			}
			fmt.Fprintf(w, "%s\n", r.Payload)
		})
		return nil
	})
}
