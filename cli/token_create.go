package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/pki"
)

const tokenCreateHelp = `Creates a credential, and shows it only once. Handle it like a password. --role says what its holder may do.

An API token is valid until it is revoked. To rotate one, create another, deploy it, and revoke the first.
  backend    use sessions through the HTTP API
  app        run the handlers of sessions
  dashboard  view /dashboard/ on the HTTP port of any node

These tokens are used up, and expire:
  open       open the session NAME (default: a random id) once, as a client, whatever the setting auth says
  join       become a node, with BATON_JOIN_TOKEN or --join-token-file; a running node must have ca.key

An operator gets a directory, and passes it to other commands as --pki. Create it where ca.key is. To renew it, create
another with the same name.
  read-only  see the status, sessions' ids and the names of keys, but no values
  backup     also download backups, and change nothing
  admin      do everything`

// tokenCreate is the command "token create".
type tokenCreate struct {
	con     *console
	cluster clusterFlags
	issuer  tokenIssuer

	role, prefix, permission, identity string
	node, out                          string
	nodes                              int
	limits                             admin.TokenLimits
	life                               time.Duration
}

// A tokenIssuer creates the credentials of some roles.
type tokenIssuer struct {
	issue func(ctx context.Context, a *admin.Client, name string) error
	args  cobra.PositionalArgs
	flags []string // those of roleFlags that it follows
	// life is the default of --ttl. lifeMax is its limit, or 0 if issue checks it.
	life, lifeMax time.Duration
}

// roleFlags are the flags that only some roles have. The other roles refuse them, so that no restriction is ignored.
var roleFlags = strings.Fields("prefix permission sessions bytes rate identity name nodes out")

func newTokenCreateCmd(con *console) *cobra.Command {
	c := tokenCreate{con: con}
	cmd := &cobra.Command{
		Use:   "create [NAME]",
		Short: "Create a credential with a role",
		Long:  tokenCreateHelp,
		Example: "  baton token create shop --prefix cart: > token\n" +
			"  baton token create carts --role app --prefix cart:\n" +
			"  baton token create cart-7 --role open --identity ada\n" +
			"  baton token create --role join --name n4 > token\n" +
			"  baton token create nightly --role backup --ttl 8760h",
		Args:    c.chooseIssuer,
		PreRunE: c.checkBounds,
		RunE:    con.wrapRun(c.run),
	}
	c.cluster.addFlags(cmd)
	f := cmd.Flags()
	f.StringVar(&c.role, "role", admin.RoleBackend, "backend, app, dashboard, open, join, read-only, backup or admin")
	f.DurationVar(&c.life, "ttl", 0, fmt.Sprintf("how long it is valid, at least 1s (default: open %v, join %v, an operator %.0fh)",
		admin.OpenTokenLife, admin.JoinTokenLife, admin.OperatorLife.Hours()))
	f.Var((*nonEmpty)(&c.prefix), "prefix", "API tokens: cover only the sessions whose ids begin with this text (default: all)")
	f.Var((*nonEmpty)(&c.permission), "permission", "backend, open: the most that its holder may do: listen, call, close or internal\n"+
		"(a backend's default: internal); with listen or call, an open token only joins the session")
	f.Uint64Var(&c.limits.Sessions, "sessions", 0, "backend, app: how many sessions it may have opened at a time (0: no limit)")
	f.Var((*sizeFlag)(&c.limits.Bytes), "bytes", "backend, app: how much these sessions may hold, such as 10GiB (0: no limit)")
	f.Var((*sizeFlag)(&c.limits.Rate), "rate", "backend: its work at a node in a second, as for the setting user-rate (0: no limit)")
	f.Var((*nonEmpty)(&c.identity), "identity", "open: the user that gets the token, as handlers will see it")
	f.StringVar(&c.node, "name", "", "join: name of the only node that may use it (default: any that is not taken)")
	f.IntVar(&c.nodes, "nodes", 1, fmt.Sprintf("join: how many nodes may use it, 1 to %d", admin.JoinTokenNodesMax))
	f.StringVar(&c.out, "out", "", "operators: the directory to write (default: ./NAME)")
	return cmd
}

// chooseIssuer selects the issuer for --role, and checks the command line against it. It runs before fillFlags.
func (c *tokenCreate) chooseIssuer(cmd *cobra.Command, args []string) error {
	switch c.role {
	case admin.RoleBackend, admin.RoleApp, admin.RoleDashboard:
		c.issuer = tokenIssuer{
			issue: c.issueAPIToken, args: cobra.ExactArgs(1), flags: []string{"prefix", "permission", "sessions", "bytes", "rate"},
		}
	case "open":
		c.issuer = tokenIssuer{
			issue: c.issueOpenToken, args: cobra.MaximumNArgs(1), flags: []string{"identity", "permission"},
			life: admin.OpenTokenLife, lifeMax: admin.OpenTokenLifeMax,
		}
	case "join":
		c.issuer = tokenIssuer{
			issue: c.issueJoinToken, args: cobra.ExactArgs(0), flags: []string{"name", "nodes"},
			life: admin.JoinTokenLife, lifeMax: admin.JoinTokenLifeMax,
		}
	case string(pki.RoleReadOnly), string(pki.RoleBackup), string(pki.RoleAdmin):
		c.issuer = tokenIssuer{issue: c.issueOperator, args: cobra.ExactArgs(1), flags: []string{"out"}, life: admin.OperatorLife}
	default:
		return fmt.Errorf("--role %q: want %s", c.role, cmd.Flag("role").Usage)
	}
	for _, name := range roleFlags {
		if cmd.Flags().Changed(name) && !slices.Contains(c.issuer.flags, name) {
			return fmt.Errorf("--%s does not apply to the role %s", name, c.role)
		}
	}
	if !cmd.Flags().Changed("ttl") {
		c.life = c.issuer.life
	}
	return c.issuer.args(cmd, args)
}

func (c *tokenCreate) checkBounds(*cobra.Command, []string) error {
	if c.nodes < 1 || c.nodes > admin.JoinTokenNodesMax || c.nodes > 1 && c.node != "" {
		return fmt.Errorf("--nodes must be 1 to %d, and 1 with --name", admin.JoinTokenNodesMax)
	}
	if strings.HasSuffix(c.prefix, "*") || strings.Contains(c.prefix, ",") {
		return errors.New("--prefix takes one prefix as plain text, without a * or a comma")
	}
	if limit := c.issuer.lifeMax; limit > 0 && (c.life < time.Second || c.life > limit) {
		return fmt.Errorf("--ttl must be 1s to %v", limit)
	}
	return nil
}

func (c *tokenCreate) run(ctx context.Context, args []string) error {
	return c.cluster.callAdmin(ctx, func(ctx context.Context, a *admin.Client) error { return c.issuer.issue(ctx, a, optionalArg(args)) })
}

// createdAPITokenJSON is an API token with its text, which is shown only once.
type createdAPITokenJSON struct {
	admin.APITokenInfo
	Token string `json:"token"`
}

func (c *tokenCreate) issueAPIToken(ctx context.Context, a *admin.Client, name string) error {
	text, info, err := a.CreateAPIToken(ctx, admin.APITokenRequest{
		Name: name, Role: c.role, Prefix: c.prefix, Permission: c.permission, Limits: c.limits, Life: c.life,
	})
	if err != nil {
		return err
	}
	c.con.print(createdAPITokenJSON{info, text}, func(w io.Writer) { fmt.Fprintln(w, text) })
	c.con.logf("token %s was created; it is not shown again", info.Name)
	if info.MissingIn != "" {
		c.con.logf("not confirmed by %s: a cell accepts the token as soon as it reaches the others again", info.MissingIn)
	}
	return nil
}

func (c *tokenCreate) issueOpenToken(ctx context.Context, a *admin.Client, session string) error {
	t, err := a.CreateOpenToken(ctx, admin.OpenTokenRequest{
		Session: session, Identity: c.identity, Permission: c.permission, LifeUS: c.life.Microseconds(),
	})
	if err != nil {
		return err
	}
	c.con.print(t, func(w io.Writer) { fmt.Fprintln(w, t.Token) })
	c.con.logf("it opens session %s, once, within %v", t.Session, c.life)
	return nil
}

func (c *tokenCreate) issueJoinToken(ctx context.Context, a *admin.Client, _ string) error {
	t, err := createJoinToken(ctx, a, admin.JoinTokenRequest{Life: c.life, Name: c.node, Nodes: c.nodes})
	if err != nil {
		return err
	}
	c.con.print(t, func(w io.Writer) { fmt.Fprintln(w, t.Token) })
	c.con.logf("token %s is good for %s; it is not shown again", t.ID, t.describeValidity())
	return nil
}

func (c *tokenCreate) issueOperator(ctx context.Context, a *admin.Client, name string) error {
	req := admin.OperatorRequest{Name: name, Role: pki.Role(c.role), Life: c.life, Out: cmp.Or(c.out, name)}
	change, err := a.CreateOperator(ctx, req)
	if err != nil {
		return err
	}
	printOperatorChange(c.con, change)
	c.con.logf("move the directory %s to its holder, who passes it as --pki; leave no copy on this machine", req.Out)
	return nil
}
