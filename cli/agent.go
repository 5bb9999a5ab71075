package cli

import (
	"context"
	"crypto/subtle"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/url"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/baton-cluster/baton/internal/gateway/redis"
	"github.com/baton-cluster/baton/internal/httphost"
)

type agentFlags struct {
	listen, user, passwordFile, ca, logLevel string
	nodes                                    []string
}

func newAgentCmd(con *console) *cobra.Command {
	var a agentFlags
	cmd := &cobra.Command{
		Use:   "agent",
		Short: "Serve Redis clients beside an application, and hide the death of any node from it",
		Long: "Runs a small process beside an application that keeps its sessions in Redis. It sends each\n" +
			"command to a node of the cluster, and to another one if that dies, and each takes effect once.",
		Example: "  baton agent --redis 127.0.0.1:6379 --nodes n1:6379,n2:6379,n3:6379",
		Args:    cobra.NoArgs,
	}
	f := cmd.Flags()
	f.StringVar(&a.listen, "redis", "127.0.0.1:6379", "where the application connects")
	f.StringSliceVar(&a.nodes, "nodes", nil, "the addresses that the cluster's nodes have from baton start --redis")
	f.StringVar(&a.user, "redis-user", "default", "a user of the nodes' --redis-users; the application may give the same name")
	f.StringVar(&a.passwordFile, "redis-password-file", "", "file with the password of the nodes, which the application gives, too (default: BATON_REDIS_PASSWORD)")
	f.StringVar(&a.ca, "nodes-ca", "", "file with the authority of the nodes' certificates, in PEM, where their port speaks TLS")
	f.StringVar(&a.logLevel, "log-level", "warn", "debug, info, warn or error; with --json the log is in JSON")
	cmd.RunE = con.wrapRun(func(ctx context.Context, _ []string) error { return runAgent(ctx, con, a) })
	return cmd
}

func runAgent(ctx context.Context, con *console, a agentFlags) error {
	errs := []error{checkAddrs("--redis", []string{a.listen}), checkAddrs("--nodes", a.nodes)}
	if len(a.nodes) == 0 {
		errs = append(errs, errors.New("--nodes is required"))
	}
	var level slog.Level
	if err := level.UnmarshalText([]byte(strings.ToUpper(a.logLevel))); err != nil {
		errs = append(errs, fmt.Errorf("--log-level %q: want debug, info, warn or error", a.logLevel))
	}
	if err := errors.Join(errs...); err != nil {
		return usageError{err, "baton agent"}
	}
	password, err := (&redisFlags{passwordFile: a.passwordFile}).readPassword(con)
	if err != nil {
		return err
	}
	if err := checkAgentExposure(a.listen, password); err != nil {
		return err
	}
	var nodes []redis.Remote
	for _, addr := range a.nodes {
		conf, err := loadClientTLS(addr, a.ca)
		if err != nil {
			return err
		}
		nodes = append(nodes, redis.Remote{Addr: addr, User: a.user, Password: password, PasswordIn: "BATON_REDIS_PASSWORD", TLS: conf})
	}
	l, err := net.Listen("tcp", a.listen)
	if err != nil {
		return localError{fmt.Errorf("--redis: %w", err)}
	}
	if err := redis.Check(ctx, nodes); err != nil { // clients wait in the listen queue during the check
		_ = l.Close()
		return localError{fmt.Errorf("the nodes refuse the agent: %w", err)}
	}
	return serveAgent(ctx, con, l, a, nodes, password, level)
}

// checkAgentExposure refuses a listen address outside loopback unless a password is set.
func checkAgentExposure(addr, password string) error {
	if password == "" && !httphost.IsLoopback(addr) {
		return usageError{errors.New("--redis is not a loopback address: set a password, or anyone who can connect could read all keys"), "baton agent"}
	}
	return nil
}

// serveAgent serves Redis clients on l until ctx ends.
func serveAgent(ctx context.Context, con *console, l net.Listener, a agentFlags, nodes []redis.Remote, password string, level slog.Level) error {
	log := con.newServerLog(level)
	backend := redis.NewAgent(nodes, log)
	config := redis.Config{Backend: backend, Password: password, Log: log}
	if a.user != "default" {
		config.Login = a.newLogin(password)
	}
	server := redis.New(config)
	served := make(chan error, 1)
	go func() { served <- server.Serve(l) }()
	con.logf("the agent serves Redis clients on %s", l.Addr())
	<-ctx.Done()
	server.Drain(nil)
	server.Close()
	backend.Close()
	server.Wait()
	return <-served
}

// newLogin returns a login callback that accepts only the agent's own user. The nodes enforce that
// user's key prefix.
func (a agentFlags) newLogin(want string) func(user, password string) (string, error) {
	return func(user, password string) (string, error) {
		if user != a.user || subtle.ConstantTimeCompare([]byte(password), []byte(want)) != 1 {
			return "", errors.New("unknown user, or wrong password")
		}
		return "", nil
	}
}

// loadClientTLS returns the TLS configuration for connections to addr, trusting the CA in the file
// ca. It returns nil if ca is empty.
func loadClientTLS(addr, ca string) (*tls.Config, error) {
	if ca == "" {
		return nil, nil
	}
	pem, err := os.ReadFile(ca)
	if err != nil {
		return nil, localError{err}
	}
	pool := x509.NewCertPool()
	if !pool.AppendCertsFromPEM(pem) {
		return nil, localError{fmt.Errorf("%s contains no PEM certificate", ca)}
	}
	host, _, _ := net.SplitHostPort(addr)
	return &tls.Config{RootCAs: pool, ServerName: host, MinVersion: tls.VersionTLS12}, nil
}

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

// copyProgressInterval is how often "redis import" and "redis export" print their progress.
const copyProgressInterval = 5 * time.Second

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
		last := time.Now()
		n, err := redis.Copy(ctx, from, to, match, func(n redis.Copied) {
			if time.Since(last) > copyProgressInterval {
				last = time.Now()
				con.logf("%d keys so far", n.Copied+n.Present)
			}
		})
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
		return redis.Remote{}, errors.New("the URL contains a password, which others can read in the process list: set REDIS_PASSWORD instead")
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
