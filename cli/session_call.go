package cli

import (
	"context"
	"encoding/json"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"github.com/baton-cluster/baton/admin"
)

// callJSON is the output of "session call". A reply that is not JSON is in Base64 instead of Reply.
type callJSON struct {
	Reply  json.RawMessage `json:"reply"`
	Base64 []byte          `json:"reply_base64,omitempty"`
}

func newSessionCallCmd(con *console) *cobra.Command {
	var query bool
	cmd := &cobra.Command{
		Use:     "call ID METHOD [JSON]",
		Short:   "Call a method of the application, and print its reply",
		Long:    "Calls a method as a backend does, so the method may be internal.\n" + operatorHelp,
		Example: "  baton session call cart:7 add '{\"sku\":\"tea\"}'\n  baton session call cart:7 items --query",
		Args: func(cmd *cobra.Command, args []string) error {
			if len(args) == 3 && !json.Valid([]byte(args[2])) {
				return fmt.Errorf("the input %q is not JSON: a text needs double quotes", args[2])
			}
			return cobra.RangeArgs(2, 3)(cmd, args)
		},
	}
	cmd.Flags().BoolVar(&query, "query", false, "run a read-only method")
	return bindAdminCall(con, cmd, func(ctx context.Context, a *admin.Client, args []string) ([]byte, error) {
		req := admin.CallRequest{ID: args[0], Method: args[1], Query: query}
		if len(args) == 3 {
			req.Payload = []byte(args[2])
		}
		return a.CallSession(ctx, req)
	}, printReply)
}

func printReply(con *console, reply []byte) {
	if len(reply) == 0 {
		reply = []byte("null")
	}
	out := callJSON{Reply: reply}
	if !json.Valid(reply) {
		out = callJSON{Base64: reply}
	}
	con.print(out, func(w io.Writer) { fmt.Fprintf(w, "%s\n", reply) })
}
