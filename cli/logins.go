package cli

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/admin"
)

// endLoginsTimeout is the default for one request, which ends up to 16,384 logins.
const endLoginsTimeout = time.Minute

func newLoginsCmd(con *console) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "logins",
		Short:   "List and end the logins of a web site",
		Long:    "Lists and ends the logins of a web site. `baton status` counts them for each site.",
		Example: "  baton logins list shop --user ada\n  baton logins end shop --user ada --yes",
		Args:    cobra.ArbitraryArgs,
		RunE:    requireSubcommand,
	}
	cmd.AddCommand(newLoginsListCmd(con), newLoginsEndCmd(con), newLoginsResetCmd(con))
	return cmd
}

const loginUserHelp = "the user's name, as the site's store takes it; in Django, her primary key"

func newLoginsListCmd(con *console) *cobra.Command {
	var user string
	cmd := bindAdminCall(con, &cobra.Command{
		Use:     "list SITE --user NAME",
		Short:   "List a user's logins",
		Example: "  baton logins list shop --user ada",
		Args:    cobra.ExactArgs(1),
	}, func(ctx context.Context, a *admin.Client, args []string) ([]admin.LoginInfo, error) {
		list, err := a.Logins(ctx, args[0], user)
		return list, cmp.Or(err, checkSelection(user, len(list) == 0, "baton logins list"))
	}, func(con *console, list []admin.LoginInfo) {
		printList(con, list, printTable, "ID LOGGED-IN LAST-USED", func(l admin.LoginInfo) []string {
			if l.Used.IsZero() {
				return []string{l.ID, "", ""}
			}
			return []string{l.ID, l.UserSince.Local().Format(time.DateTime), l.Used.Local().Format(time.DateTime)}
		})
	})
	cmd.Flags().Var((*nonEmpty)(&user), "user", loginUserHelp)
	_ = cmd.MarkFlagRequired("user")
	return cmd
}

func newLoginsEndCmd(con *console) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "end SITE (--user NAME | --anonymous | --all) [--yes]",
		Short: "End the logins of a user, the anonymous logins, or all logins of a site",
		Long: "Says how many logins are selected, and with --yes ends them. When it has succeeded, their cookies are dead.\n" +
			"If it fails, repeat it. Users can log in again, so also lock a stolen account at the site.",
		Example: "  baton logins end shop --user ada --yes\n  baton logins end shop --anonymous",
		Args:    cobra.ExactArgs(1),
	}
	e := bindLoginEnding(con, cmd)
	f := cmd.Flags()
	f.Var((*nonEmpty)(&e.selection.User), "user", loginUserHelp)
	f.BoolVar(&e.selection.Anonymous, "anonymous", false, "the logins without a user")
	f.BoolVar(&e.selection.All, "all", false, "all logins of the site")
	cmd.MarkFlagsMutuallyExclusive("user", "anonymous", "all")
	cmd.MarkFlagsOneRequired("user", "anonymous", "all")
	return cmd
}

func newLoginsResetCmd(con *console) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "reset SITE [--former-is-current] [--yes]",
		Short: "End all logins of a site, and let it import logins again",
		Long: "A site that has served refuses imports, because they would bring ended logins back. This command says how\n" +
			"many logins the site has. With --yes it ends them, and allows imports again. Stop the site's web servers first.\n" +
			"If Baton serves the site's real users, move it back instead: docs/guides/move-logins.md.",
		Example: "  baton logins reset shop --former-is-current --yes",
		Args:    cobra.ExactArgs(1),
	}
	e := bindLoginEnding(con, cmd)
	e.selection.All = true
	e.resets = true
	cmd.Flags().BoolVar(&e.isFormerCurrent, "former-is-current", false,
		"the former store serves the site's real users, or is empty, so it lacks no logout")
	return cmd
}

// loginEnding is one run of "logins end" or "logins reset".
type loginEnding struct {
	con       *console
	cluster   clusterFlags
	selection admin.LoginSelection

	confirmed, resets, isFormerCurrent bool
}

// endedLoginsJSON is the output of a loginEnding.
type endedLoginsJSON struct {
	Selected uint64 `json:"selected"`
	Ended    int    `json:"ended"`
	Reset    bool   `json:"reset,omitempty"`
}

func bindLoginEnding(con *console, cmd *cobra.Command) *loginEnding {
	e := &loginEnding{con: con}
	e.cluster.addFlags(cmd)
	e.cluster.setDefaultTimeout(endLoginsTimeout)
	cmd.Flags().BoolVar(&e.confirmed, "yes", false, "end the logins; without it they are only counted")
	cmd.RunE = con.wrapRun(func(ctx context.Context, args []string) error {
		e.selection.Site = args[0]
		return e.run(ctx)
	})
	return e
}

func (e *loginEnding) run(ctx context.Context) error {
	var out endedLoginsJSON
	var site admin.SiteCounts
	err := e.cluster.callAdmin(ctx, func(ctx context.Context, a *admin.Client) (err error) {
		if site, err = a.Site(ctx, e.selection.Site); err != nil {
			return err
		}
		out.Selected, err = a.CountLogins(ctx, e.selection)
		if e.resets && baton.CodeOf(err) == baton.CodeConditionFailed { // a script may reset a site before its first import
			return nil
		}
		return err
	})
	if err == nil {
		err = cmp.Or(e.checkFormerStore(site), checkSelection(e.selection.User, out.Selected == 0, "baton logins end"))
	}
	switch {
	case err == nil && !e.confirmed:
		e.con.print(out, func(w io.Writer) { fmt.Fprintf(w, "logins selected: %d; add --yes to end them\n", out.Selected) })
		return nil
	case err == nil:
		e.con.logf("logins selected: %d", out.Selected)
	case e.confirmed && !e.resets && isTransient(err): // a cell that is down must not keep a thief logged in at the other cells
		e.con.logf("the logins cannot be counted: %v", err)
	default:
		return err
	}
	if out.Ended, err = e.end(ctx); err != nil {
		e.con.logf("some of the logins may still be valid: repeat the command")
		return err
	}
	if e.resets {
		err = e.cluster.callAdmin(ctx, func(ctx context.Context, a *admin.Client) error { return a.ResetSite(ctx, e.selection.Site) })
		if err != nil {
			return err
		}
		out.Reset = true
	}
	e.con.print(out, func(w io.Writer) {
		fmt.Fprintf(w, "logins ended: %d\n", out.Ended)
		if out.Reset {
			fmt.Fprintf(w, "site %s accepts an import again\n", e.selection.Site)
		}
	})
	return nil
}

// checkFormerStore refuses a command after which the site's former store could bring an ended login back.
func (e *loginEnding) checkFormerStore(site admin.SiteCounts) error {
	switch {
	case e.resets && site.HasServed && !e.isFormerCurrent:
		return usageError{fmt.Errorf("site %s has served. Has only its former store served your real users since the import? If so, "+
			"add --former-is-current, and do not move back. Otherwise an import would undo their logouts: "+
			"see docs/guides/move-logins.md#start-over", e.selection.Site), "baton logins reset"}
	case !e.resets && site.IsClosed:
		err := fmt.Errorf("site %s is closed, and its former store is in charge: end the logins there", e.selection.Site)
		return usageError{err, "baton logins end"}
	}
	return nil
}

func (e *loginEnding) end(ctx context.Context) (count int, _ error) {
	for req := (admin.EndLoginsRequest{LoginSelection: e.selection}); ; {
		err := e.cluster.callAdmin(ctx, func(ctx context.Context, a *admin.Client) error {
			ended, err := a.EndLogins(ctx, req)
			count += ended.Count
			req.After = ended.Next
			return err
		})
		if err != nil || req.After == "" {
			return count, err
		}
		e.con.logf("logins ended so far: %d", count)
	}
}
