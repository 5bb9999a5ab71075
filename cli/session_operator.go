package cli

import (
	"context"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/pki"
)

// operatorLong is said of the commands that also work without a session's secret.
const operatorLong = "Without BATON_SECRET and --secret-file it is done with the operator's certificate (admin.crt in --pki),\n" +
	"and `baton session explain` shows it."

// useOperatorCert reports whether a session command is to use the operator's certificate in
// place of a secret: none is given, and the certificate is there. (Without either, the
// secret is read from standard input.)
func useOperatorCert(con *console, u *user) bool {
	if _, env := con.Env("BATON_SECRET"); env || u.secretFile != "" {
		return false
	}
	_, err := pki.LoadAdmin(u.pki)
	return err == nil
}

// prepareRead completes a request to read a session with the hash of its
// secret, if that is given. ok: the read uses the management port and does not
// attach. Without an operator's certificate, or with user addresses, the
// command attaches as a client.
func prepareRead(ctx context.Context, con *console, u *user, req admin.ReadRequest) (_ admin.ReadRequest, ok bool, err error) {
	if useOperatorCert(con, u) {
		return req, true, nil
	}
	if _, err := pki.LoadAdmin(u.pki); err != nil || len(u.userAddrs) > 0 {
		return req, false, nil
	}
	secret, err := con.secret(ctx, u.secretFile)
	if err != nil {
		return req, false, err
	}
	req.SecretHash = admin.HashSecret(secret)
	return req, true, nil
}

func newSessionKeysCmd(con *console) *cobra.Command {
	var (
		u      user
		prefix string
	)
	cmd := &cobra.Command{
		Use:     "keys ID",
		Short:   "List a session's keys",
		Long:    "Lists a session's keys and the sizes of their values. Its user does not notice. " + operatorLong,
		Example: "  baton session keys cart-7 --prefix item/",
		Args:    cobra.ExactArgs(1),
	}
	u.reach.flags(cmd)
	u.secretFlag(cmd)
	cmd.Flags().StringVar(&prefix, "prefix", "", "only keys that begin with this")
	cmd.RunE = con.run(func(ctx context.Context, args []string) error {
		req, _, err := prepareRead(ctx, con, &u, admin.ReadRequest{ID: args[0], Prefix: prefix})
		if err != nil {
			return err
		}
		return u.ask(ctx, func(ctx context.Context, a *admin.Client) error {
			c, err := a.ReadSession(ctx, req)
			if err != nil {
				return err
			}
			con.print(c, func(w io.Writer) {
				var rows [][]string
				for _, k := range c.Keys {
					rows = append(rows, []string{k.Key, num(k.Bytes)})
				}
				table(w, "KEY BYTES", rows)
			})
			return nil
		})
	})
	return cmd
}

// readKey is `session get` by the management port.
func readKey(ctx context.Context, con *console, u *user, req admin.ReadRequest) (v baton.Value, err error) {
	err = u.ask(ctx, func(ctx context.Context, a *admin.Client) error {
		c, err := a.ReadSession(ctx, req)
		if err != nil {
			return err
		}
		v = baton.Value{Found: len(c.Keys) > 0, Epoch: c.Epoch, Owner: c.Owner, Index: c.Index}
		if v.Found {
			v.Value = c.Keys[0].Value
		}
		return nil
	})
	return v, err
}

// closeAsOperator closes a session without its secret.
func closeAsOperator(ctx context.Context, con *console, u *user, id string) error {
	return u.ask(ctx, func(ctx context.Context, a *admin.Client) error {
		err := a.CloseSession(ctx, admin.SessionAct{ID: id})
		if err == nil {
			printClosed(con, id)
		}
		return err
	})
}

func printClosed(con *console, id string) {
	con.print(map[string]any{"id": id, "closed": true}, func(w io.Writer) { fmt.Fprintln(w, "closed") })
}
