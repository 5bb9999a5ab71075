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

// newRedisCopyCmd returns "redis import" if in is set, and "redis export" otherwise.
func newRedisCopyCmd(con *console, name, short string, in bool) *cobra.Command {
	var node, match, user, passwordFile, ca string
	cmd := &cobra.Command{
		Use:   name + " redis://[USER@]HOST[:PORT][/DB]",
		Short: short,
		Long: short + ".\nKeys are copied with their remaining TTLs. A key that the target has already is newer, and\n" +
			"stays. Both sides use the database DB. The password of the Redis is in\n" +
			"REDIS_PASSWORD. For rediss://, SSL_CERT_FILE may name the authority of its certificate.",
		Example: "  baton redis " + name + " redis://10.0.0.5:6379 --node 127.0.0.1:6379 --match 'sess:*'",
		Args:    cobra.ExactArgs(1),
	}
	f := cmd.Flags()
	f.StringVar(&node, "node", "127.0.0.1:6379", "the address that a node has from baton start --redis, or an agent's")
	f.StringVar(&match, "match", "*", "pattern of the keys")
	f.StringVar(&user, "redis-user", "default", "a user of the node's --redis-users")
	f.StringVar(&passwordFile, "redis-password-file", "", "file with the node's password (default: BATON_REDIS_PASSWORD)")
	f.StringVar(&ca, "nodes-ca", "", "file with the authority of the node's certificate, in PEM, where its port speaks TLS")
	cmd.RunE = con.wrapRun(func(ctx context.Context, args []string) error {
		other, err := parseRedisURL(con, args[0])
		if err != nil {
			return usageError{err, "baton redis " + name}
		}
		cluster := redis.Remote{Addr: node, User: user, PasswordIn: "BATON_REDIS_PASSWORD"}
		if user == "default" { // other users can access only database 0
			cluster.DB = other.DB
		}
		if cluster.Password, err = (&redisFlags{passwordFile: passwordFile}).readPassword(con); err != nil {
			return err
		}
		if cluster.TLS, err = loadClientTLS(node, ca); err != nil {
			return err
		}
		from, to := other, cluster
		if !in {
			from, to = cluster, other
		}
		logProgress := con.progressLog()
		n, err := redis.CopyKeys(ctx, from, to, match, func(n redis.Copied) { logProgress("%d keys so far", n.Copied+n.Present) })
		if err != nil {
			return localError{fmt.Errorf("failed after %d keys: %w; run the command again, the copied keys are kept", n.Copied, err)}
		}
		if n == (redis.Copied{}) {
			con.logf("no key in database %d matches %q: check --match, and the database at the end of the address", from.DB, match)
		}
		con.print(n, func(w io.Writer) {
			fmt.Fprintf(w, "copied %d keys; %d were there already, %d had expired, %d are of other types, %d were refused %s\n",
				n.Copied, n.Present, n.Expired, n.Other, n.Refused, n.Reason)
		})
		return nil
	})
	return cmd
}

// parseRedisURL parses a redis:// or rediss:// URL. It refuses a password in the URL, which would
// be visible in the process list, and takes it from REDIS_PASSWORD instead.
func parseRedisURL(con *console, text string) (redis.Remote, error) {
	u, err := url.Parse(text)
	if err != nil || u.Hostname() == "" || u.Scheme != "redis" && u.Scheme != "rediss" {
		return redis.Remote{}, fmt.Errorf("invalid Redis URL %q: want redis://HOST:PORT", text)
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
