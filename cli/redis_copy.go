package cli

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/url"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/baton-cluster/baton/gateway/redis"
)

func newRedisCmd(con *console) *cobra.Command {
	cmd := &cobra.Command{
		Use: "redis", Short: "Copy sessions from a Redis to the cluster, and back",
		Example: "  baton redis import redis://10.0.0.5:6379 --match 'sess:*'",
		Args:    cobra.ArbitraryArgs, RunE: requireSubcommand,
	}
	cmd.AddCommand(
		newRedisCopyCmd(con, "import", "Copy live sessions from a Redis to the cluster, so that users stay logged in", true),
		newRedisCopyCmd(con, "export", "Copy live sessions from the cluster to a Redis", false),
	)
	return cmd
}

// redisCopy is the command "redis import" or "redis export".
type redisCopy struct {
	isImport                            bool
	node, match, user, passwordFile, ca string
	nodeDB                              int
	keeps, replaces, isConfirmed, shard bool
}

// newRedisCopyCmd returns "redis import" if isImport is set, and "redis export" otherwise.
func newRedisCopyCmd(con *console, name, short string, isImport bool) *cobra.Command {
	c := redisCopy{isImport: isImport}
	cmd := &cobra.Command{
		Use:   name + " redis://[USER@]HOST[:PORT][/DB]",
		Short: short,
		Long: short + ".\nStop your application first. The command succeeds only if each matching key has arrived, with\n" +
			"its remaining TTL. With --keep, it continues a copy that was interrupted. The password of the Redis is in\n" +
			"REDIS_PASSWORD. For rediss://, SSL_CERT_FILE may name the authority of its certificate.",
		Example: "  baton redis " + name + " redis://10.0.0.5:6379 --node 127.0.0.1:6379 --match 'sess:*'",
		Args:    cobra.ExactArgs(1),
	}
	f := cmd.Flags()
	f.StringVar(&c.node, "node", "127.0.0.1:6379", "the address that a node has from baton start --redis, or an agent's")
	f.IntVar(&c.nodeDB, "node-db", 0, "the database in the cluster (default: DB)")
	f.StringVar(&c.match, "match", "*", "pattern of the keys")
	f.BoolVar(&c.keeps, "keep", false, "leave the target's keys as they are, and add the others, including logins that have ended there")
	f.BoolVar(&c.replaces, "replace", false, "overwrite the target's matching keys, and delete those that the source lacks")
	f.BoolVar(&c.isConfirmed, "yes", false, "with --replace: no application uses the target's matching keys")
	f.BoolVar(&c.shard, "shard", false, "copy only the keys of this primary of a Redis Cluster")
	f.StringVar(&c.user, "redis-user", "default", "a user of the node's --redis-users")
	f.StringVar(&c.passwordFile, "redis-password-file", "", "file with the node's password (default: BATON_REDIS_PASSWORD)")
	f.StringVar(&c.ca, "nodes-ca", "", "file with the authority of the node's certificate, in PEM, where its port speaks TLS")
	cmd.RunE = con.wrapRun(func(ctx context.Context, args []string) error {
		other, errURL := parseRedisURL(con, args[0])
		onConflict, err := c.chooseOnConflict(f.Changed("match"))
		if err := errors.Join(errURL, err); err != nil {
			return usageError{err, "baton redis " + name}
		}
		if !f.Changed("node-db") {
			c.nodeDB = other.DB
		}
		return c.run(ctx, con, other, onConflict)
	})
	return cmd
}

func (c *redisCopy) chooseOnConflict(hasMatch bool) (redis.OnConflict, error) {
	switch {
	case c.keeps && c.replaces:
		return 0, errors.New("give only one of --keep and --replace")
	case c.keeps:
		return redis.KeepTarget, nil
	case !c.replaces:
		return redis.FailOnConflict, nil
	case !hasMatch:
		return 0, errors.New("--replace deletes keys, so name them with --match")
	case !c.isConfirmed:
		return 0, fmt.Errorf(
			"--replace undoes all changes to the keys %q in the target, including logouts: if no application has used them, add --yes",
			c.match,
		)
	}
	return redis.ReplaceTarget, nil
}

func (c *redisCopy) run(ctx context.Context, con *console, other redis.Remote, onConflict redis.OnConflict) (err error) {
	cluster := redis.Remote{Addr: c.node, User: c.user, DB: c.nodeDB, PasswordIn: "BATON_REDIS_PASSWORD"}
	if cluster.Password, err = (&redisFlags{passwordFile: c.passwordFile}).readPassword(con); err != nil {
		return err
	}
	if cluster.TLS, err = loadClientTLS(c.node, c.ca); err != nil {
		return err
	}
	cfg := redis.CopyConfig{From: other, To: cluster, Match: c.match, OnConflict: onConflict, Shard: c.shard}
	if !c.isImport {
		cfg.From, cfg.To = cluster, other
	}
	logProgress := con.progressLog()
	cfg.Progress = func(copied int) { logProgress("%d keys so far", copied) }
	n, err := redis.CopyKeys(ctx, cfg)
	if err == nil || n.Copied+len(n.Problems) > 0 {
		con.print(n, func(w io.Writer) { printCopied(w, n, cfg.To.DB) })
	}
	switch {
	case errors.Is(err, redis.ErrConflict):
		return localError{fmt.Errorf(
			"%w: if your application has used the target already, do not copy again. Otherwise add --replace, or --keep to leave "+
				"those keys. Both bring back the logins that have ended in the target, and so undo logouts",
			err,
		)}
	case err != nil && n.Copied > 0:
		return localError{fmt.Errorf("%w; do not switch yet: remove the cause, and run the command again with --keep", err)}
	case err != nil:
		return localError{err}
	case c.shard:
		con.logf("that was one shard: the copy is complete when each primary has had its turn")
	}
	return nil
}

func printCopied(w io.Writer, n redis.Copied, db int) {
	fmt.Fprintf(w, "copied %d keys to database %d, kept %d, deleted %d\n", n.Copied, db, n.Kept, n.Deleted)
	for _, p := range n.Problems {
		fmt.Fprintf(w, "%d keys, such as %.80q: %s\n", p.Keys, p.Examples, p.Problem)
	}
}

// parseRedisURL parses a redis:// or rediss:// URL. It refuses a password in the URL, which would
// be visible in the process list, and takes it from REDIS_PASSWORD instead.
func parseRedisURL(con *console, text string) (redis.Remote, error) {
	u, err := url.Parse(text)
	if err != nil || u.Hostname() == "" || u.Scheme != "redis" && u.Scheme != "rediss" {
		return redis.Remote{}, fmt.Errorf("invalid Redis URL %q: want redis://HOST:PORT", text)
	}
	if u.RawQuery != "" {
		return redis.Remote{}, errors.New("the URL has options after ?, which are not supported: want redis://HOST:PORT/DB")
	}
	if _, has := u.User.Password(); has {
		return redis.Remote{}, errors.New(
			"the URL contains a password, which others can read in the process list: set REDIS_PASSWORD instead",
		)
	}
	r := redis.Remote{User: u.User.Username(), PasswordIn: "REDIS_PASSWORD"}
	r.Password, _ = con.Env("REDIS_PASSWORD")
	port := u.Port()
	if port == "" {
		port = "6379"
	}
	r.Addr = net.JoinHostPort(u.Hostname(), port)
	if db := strings.Trim(u.Path, "/"); db != "" {
		if r.DB, err = strconv.Atoi(db); err != nil {
			return r, fmt.Errorf("invalid database number %q", db)
		}
	}
	if u.Scheme == "rediss" {
		r.TLS = &tls.Config{ServerName: u.Hostname(), MinVersion: tls.VersionTLS12}
	}
	return r, nil
}
