package cli

import (
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"strings"

	"github.com/spf13/pflag"

	"github.com/baton-cluster/baton/internal/env/livefile"
	"github.com/baton-cluster/baton/internal/input"
	"github.com/baton-cluster/baton/server"
	"github.com/baton-cluster/baton/server/auth"
)

// redisFlags are the settings of a port for clients of the Redis protocol.
type redisFlags struct {
	addr, advertise, passwordFile, users string
	tlsCert, tlsKey                      string
}

func (r *redisFlags) addFlags(f *pflag.FlagSet) {
	f.StringVar(&r.addr, "redis", "", "where clients of the Redis protocol connect (TCP), for example 127.0.0.1:6379 (default: none)")
	f.StringVar(
		&r.advertise,
		"advertise-redis-addr",
		"",
		"whole address that these clients reach the node at (default: the advertised host, and the port)",
	)
	f.StringVar(
		&r.passwordFile,
		"redis-password-file",
		"",
		"file with the password that these clients give (default: BATON_REDIS_PASSWORD; without one only loopback addresses are allowed)",
	)
	f.StringVar(
		&r.users,
		"redis-users",
		"",
		"file with further users, each with a prefix of keys, in the format of Redis's ACL files; read again when it changes",
	)
	f.StringVar(
		&r.tlsCert,
		"redis-tls-cert",
		"",
		"certificate for these clients, in PEM, loaded again when it changes; with --redis-tls-key the port speaks TLS",
	)
	f.StringVar(&r.tlsKey, "redis-tls-key", "", "private key of --redis-tls-cert")
}

func (r *redisFlags) validate() error {
	if r.addr == "" && r.users+r.tlsCert+r.tlsKey != "" {
		return errors.New("--redis-users, --redis-tls-cert and --redis-tls-key need --redis")
	}
	return nil
}

// readPassword returns the Redis password from the password file or from BATON_REDIS_PASSWORD. It
// is empty if neither is given.
func (r *redisFlags) readPassword(con *console) (string, error) {
	if r.passwordFile == "" {
		password, _ := con.Env("BATON_REDIS_PASSWORD")
		return strings.TrimRight(password, "\r\n"), nil
	}
	b, err := os.ReadFile(r.passwordFile)
	if err != nil {
		return "", localError{fmt.Errorf("--redis-password-file: %w", err)}
	}
	password := strings.TrimRight(input.Text(b), "\r\n")
	if password == "" {
		return "", localError{fmt.Errorf("--redis-password-file: %s is empty", r.passwordFile)}
	}
	return password, nil
}

// loadTLS returns the TLS configuration of the Redis port, or nil if the port has no certificate. A
// renewed certificate is loaded without a restart.
func (r *redisFlags) loadTLS(log *slog.Logger) (*tls.Config, error) {
	switch {
	case r.tlsCert == "" && r.tlsKey == "":
		return nil, nil
	case r.tlsCert == "" || r.tlsKey == "":
		return nil, usageError{errors.New("--redis-tls-cert and --redis-tls-key must be given together"), "baton start"}
	}
	cert, err := livefile.OpenCertificate(r.tlsCert, r.tlsKey, log)
	if err != nil {
		return nil, localError{fmt.Errorf("--redis-tls-cert: %w", err)}
	}
	return &tls.Config{GetCertificate: cert, MinVersion: tls.VersionTLS12}, nil
}

// configure sets c.Redis from the flags. It does nothing without --redis.
func (r *redisFlags) configure(con *console, c *server.Config) (err error) {
	if r.addr == "" {
		return nil
	}
	c.Redis.Addr, c.Redis.Advertise = r.addr, r.advertise
	if c.Redis.Password, err = r.readPassword(con); err != nil {
		return err
	}
	if r.users != "" {
		if c.Redis.Authenticate, err = auth.RedisUsers(r.users, c.Log); err != nil {
			return localError{fmt.Errorf("--redis-users: %w", err)}
		}
	}
	c.Redis.TLS, err = r.loadTLS(c.Log)
	return err
}
