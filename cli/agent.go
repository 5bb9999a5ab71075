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
	cmd.RunE = con.run(func(ctx context.Context, _ []string) error { return runAgent(ctx, con, a) })
	return cmd
}

func runAgent(ctx context.Context, con *console, a agentFlags) error {
	faults := []error{checkAddrs("--redis", []string{a.listen}), checkAddrs("--nodes", a.nodes)}
	if len(a.nodes) == 0 {
		faults = append(faults, errors.New("--nodes is needed"))
	}
	var level slog.Level
	if err := level.UnmarshalText([]byte(strings.ToUpper(a.logLevel))); err != nil {
		faults = append(faults, fmt.Errorf("--log-level %q: want debug, info, warn or error", a.logLevel))
	}
	if err := errors.Join(faults...); err != nil {
		return usageError{err, "baton agent"}
	}
	password, err := (&redisFlags{passwordFile: a.passwordFile}).password(con)
	if err != nil {
		return err
	}
	if err := guarded(a.listen, password); err != nil {
		return err
	}
	var nodes []redis.Remote
	for _, addr := range a.nodes {
		conf, err := clientTLS(addr, a.ca)
		if err != nil {
			return err
		}
		nodes = append(nodes, redis.Remote{Addr: addr, User: a.user, Password: password, PasswordIn: "BATON_REDIS_PASSWORD", TLS: conf})
	}
	l, err := net.Listen("tcp", a.listen)
	if err != nil {
		return localError{fmt.Errorf("--redis: %w", err)}
	}
	if err := redis.Check(ctx, nodes); err != nil { // clients wait meanwhile
		_ = l.Close()
		return localError{fmt.Errorf("the nodes refuse the agent: %w", err)}
	}
	return serveAgent(ctx, con, l, a, nodes, password, level)
}

// guarded refuses an address that others reach, unless there is a password.
func guarded(addr, password string) error {
	if password == "" && !httphost.IsLoopback(addr) {
		return usageError{errors.New("--redis is no loopback address: set a password, or everyone who reaches it could read all keys"), "baton agent"}
	}
	return nil
}

// serveAgent serves Redis clients on l until ctx ends.
func serveAgent(ctx context.Context, con *console, l net.Listener, a agentFlags, nodes []redis.Remote, password string, level slog.Level) error {
	log := con.serverLog(level)
	backend := redis.NewAgent(nodes, log)
	config := redis.Config{Backend: backend, Password: password, Log: log}
	if a.user != "default" {
		config.Login = a.login(password)
	}
	server := redis.New(config)
	served := make(chan error, 1)
	go func() { served <- server.Serve(l) }()
	con.note("the agent serves Redis clients on %s", l.Addr())
	<-ctx.Done()
	server.Drain(nil)
	server.Close()
	backend.Close()
	server.Wait()
	return <-served
}

// login accepts the agent's own user. The nodes see to the prefix of its keys.
func (a agentFlags) login(want string) func(user, password string) (string, error) {
	return func(user, password string) (string, error) {
		if user != a.user || subtle.ConstantTimeCompare([]byte(password), []byte(want)) != 1 {
			return "", errors.New("unknown user, or wrong password")
		}
		return "", nil
	}
}

// clientTLS returns what a connection to addr needs, nil without an authority.
func clientTLS(addr, ca string) (*tls.Config, error) {
	if ca == "" {
		return nil, nil
	}
	pem, err := os.ReadFile(ca)
	if err != nil {
		return nil, localError{err}
	}
	pool := x509.NewCertPool()
	if !pool.AppendCertsFromPEM(pem) {
		return nil, localError{fmt.Errorf("%s holds no certificate in PEM", ca)}
	}
	host, _, _ := net.SplitHostPort(addr)
	return &tls.Config{RootCAs: pool, ServerName: host, MinVersion: tls.VersionTLS12}, nil
}

func newRedisCmd(con *console) *cobra.Command {
	cmd := &cobra.Command{
		Use: "redis", Short: "Copy sessions from a Redis to the cluster, and back",
		Example: "  baton redis import redis://10.0.0.5:6379 --match 'sess:*'",
		Args:    cobra.ArbitraryArgs, RunE: needSubcommand,
	}
	cmd.AddCommand(
		newRedisCopyCmd(con, "import", "Copy live sessions from a Redis to the cluster, so that users stay logged in", true),
		newRedisCopyCmd(con, "export", "Copy live sessions from the cluster to a Redis", false),
	)
	return cmd
}

// copyNoteEvery is how often a copy reports its progress.
const copyNoteEvery = 5 * time.Second

func newRedisCopyCmd(con *console, name, short string, in bool) *cobra.Command {
	var node, match, user, passwordFile, ca string
	cmd := &cobra.Command{
		Use:   name + " redis://[USER@]HOST[:PORT][/DB]",
		Short: short,
		Long: short + ".\nKeys are copied with what is left of their TTLs. A key that the target has already is newer, and\n" +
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
	cmd.RunE = con.run(func(ctx context.Context, args []string) error {
		other, err := parseRedisURL(con, args[0])
		if err != nil {
			return usageError{err, "baton redis " + name}
		}
		cluster := redis.Remote{Addr: node, User: user, PasswordIn: "BATON_REDIS_PASSWORD"}
		if user == "default" { // others have only database 0
			cluster.DB = other.DB
		}
		if cluster.Password, err = (&redisFlags{passwordFile: passwordFile}).password(con); err != nil {
			return err
		}
		if cluster.TLS, err = clientTLS(node, ca); err != nil {
			return err
		}
		from, to := other, cluster
		if !in {
			from, to = cluster, other
		}
		last := time.Now()
		n, err := redis.Copy(ctx, from, to, match, func(n redis.Copied) {
			if time.Since(last) > copyNoteEvery {
				last = time.Now()
				con.note("%d keys so far", n.Copied+n.Present)
			}
		})
		if err != nil {
			return localError{fmt.Errorf("%d keys were copied, then: %w; run it again, what is there stays", n.Copied, err)}
		}
		if n == (redis.Copied{}) {
			con.note("no key in database %d matches %q: check --match, and the database at the end of the address", from.DB, match)
		}
		con.print(n, func(w io.Writer) {
			fmt.Fprintf(w, "copied %d keys; %d were there already, %d had expired, %d are of other types, %d were refused %s\n",
				n.Copied, n.Present, n.Expired, n.Other, n.Refused, n.Reason)
		})
		return nil
	})
	return cmd
}

// parseRedisURL reads the address of a Redis. A password in it would show in the list of
// processes, so it comes from the environment.
func parseRedisURL(con *console, text string) (redis.Remote, error) {
	u, err := url.Parse(text)
	if err != nil || u.Hostname() == "" || u.Scheme != "redis" && u.Scheme != "rediss" {
		return redis.Remote{}, fmt.Errorf("%q is no address of a Redis: want redis://HOST:PORT", text)
	}
	if _, has := u.User.Password(); has {
		return redis.Remote{}, errors.New("the address holds a password, which others can read in the list of processes: set REDIS_PASSWORD instead")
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
			return r, fmt.Errorf("%q is no database", db)
		}
	}
	if u.Scheme == "rediss" {
		r.TLS = &tls.Config{ServerName: u.Hostname(), MinVersion: tls.VersionTLS12}
	}
	return r, nil
}
