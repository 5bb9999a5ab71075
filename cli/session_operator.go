package cli

import (
	"context"
	"fmt"
	"io"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/internal/pki"
)

// operatorHelp is appended to the help of commands that also work without a session's secret.
const operatorHelp = "Without BATON_SECRET and --secret-file it is done with the operator's certificate (admin.crt in --pki),\n" +
	"and `baton session show` lists that act."

// usesOperatorCert reports whether a session command authenticates with the operator's certificate
// instead of the session's secret. It does if no secret is given and the certificate exists.
func usesOperatorCert(con *console, u *clientFlags) bool {
	if _, env := con.Env("BATON_SECRET"); env || u.secretFile != "" {
		return false
	}
	_, err := pki.LoadAdmin(u.pki)
	return err == nil
}

// prepareRead decides how a command reads a session. If ok is true, the command sends the returned
// request, which has the hash of the secret if one is given, to the admin API. Otherwise it
// attaches as a client: there is no operator's certificate, or a secret is given together with
// --user-addr.
func prepareRead(ctx context.Context, con *console, u *clientFlags, req admin.ReadRequest) (_ admin.ReadRequest, ok bool, err error) {
	if usesOperatorCert(con, u) {
		return req, true, nil
	}
	if _, err := pki.LoadAdmin(u.pki); err != nil || len(u.userAddrs) > 0 {
		return req, false, nil
	}
	secret, err := con.readSessionSecret(ctx, u.secretFile)
	if err != nil {
		return req, false, err
	}
	req.SecretHash = admin.HashSecret(secret)
	return req, true, nil
}

// readKey reads one key of a session through the admin API.
func readKey(ctx context.Context, u *clientFlags, req admin.ReadRequest) (v baton.Value, err error) {
	err = u.callAdmin(ctx, func(ctx context.Context, a *admin.Client) error {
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
func closeAsOperator(ctx context.Context, con *console, u *clientFlags, id string) error {
	return u.callAdmin(ctx, func(ctx context.Context, a *admin.Client) error {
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
