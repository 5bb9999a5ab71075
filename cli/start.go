package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"os/signal"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/backup"
	"github.com/baton-cluster/baton/backup/s3"
	"github.com/baton-cluster/baton/cli/internal/extension"
	"github.com/baton-cluster/baton/handlers"
	"github.com/baton-cluster/baton/server"
)

// startFlags are the flags of "start".
type startFlags struct {
	name, cell, data, userAddr, mgmtAddr        string
	advertiseHost, advertiseUser, advertiseMgmt string
	http, pki, zone, profile, app, logLevel     string
	auditLog, advertiseNetwork                  string
	join, voterNames                            []string
	init                                        bool
	expect                                      int
	roles                                       []string
	capacity, redisBudget, diskBudget, memory   uint64
	lease, taskGrace                            time.Duration
	joinTokenFile                               string
	supervise                                   bool
	web                                         bool
	webCert, webKey, webPage, webURL            string
	trace                                       traceFlags
	backups                                     *server.Backups
	backupKeys                                  backup.PublicKeys
	redis                                       redisFlags
	devNames                                    bool
	firstValues                                 []string          // of --set
	tuning                                      admin.Tuning      // from firstValues
	access                                      admin.AccessRules // from firstValues
	quotas                                      server.Quotas     // from firstValues
	warnings                                    []string          // about the flags, for the node's log

	allowsPlaintext, onlyChecks bool
}

const (
	defaultUserListen = "0.0.0.0:7400"
	defaultMgmtListen = "0.0.0.0:7401"
	defaultProfile    = "lan"
)

func (p *program) newStartCmd() *cobra.Command {
	var s startFlags
	cmd := &cobra.Command{
		Use:   "start",
		Short: "Run a node in the foreground",
		Long: "Runs a node until SIGTERM, which drains its sessions, hands leadership on and stops;\n" +
			"the node stays a voter. A second SIGTERM stops at once. SIGHUP reloads certificates and keys.",
		Example: "  baton start --init                                     # the first machine; prints the next command\n" +
			"  BATON_JOIN_TOKEN=… baton start --join 10.0.0.1:7401    # the other machines\n" +
			"  baton start --name n1 --data ./n1 --user-addr 127.0.0.1:7400 --mgmt-addr 127.0.0.1:7401 \\\n" +
			"    --join 127.0.0.1:7401,127.0.0.1:7411,127.0.0.1:7421 --bootstrap-expect 3 --pki ./pki --profile local",
		Args: cobra.NoArgs,
	}
	addFlagGroups(cmd, []flagGroup{
		{"Node", s.addNodeFlags},
		{"Cluster", s.addClusterFlags},
		{"Addresses", s.addAddressFlags},
		{"Application", func(f *pflag.FlagSet) { s.addApplicationFlags(f, p.mux != nil) }},
		{"Browsers and HTTP", s.addWebFlags},
		{"Redis", s.redis.addFlags},
		{"Traces", s.trace.register},
		{"Tuning", s.addTuningFlags},
	})
	cmd.Flags().BoolVar(&s.devNames, devNamesFlag, false, "take credentials for the names of users")
	cmd.Flag(devNamesFlag).Hidden = true
	cmd.RunE = p.console.wrapRun(func(ctx context.Context, _ []string) error {
		s.applyDefaults(&p.console, p.configured)
		if err := s.applyFirstValues(); err != nil {
			return usageError{fmt.Errorf("--set: %w", err), "baton start"}
		}
		if s.onlyChecks {
			return p.checkStart(cmd.Flags(), &s)
		}
		return p.start(ctx, s)
	})
	return cmd
}

func (s *startFlags) addNodeFlags(f *pflag.FlagSet) {
	f.StringVar(&s.name, "name", "", "the node's name; PKI holds NAME.crt and NAME.key (default: its name so far, or the host name)")
	f.StringVar(&s.data, "data", "", "data directory, for this node alone (default: ~/.local/state/baton; for root "+systemDataDir+")")
	f.StringVar(&s.pki, "pki", "", "directory with the cluster's certificates (default: pki in --data, or ./pki if it has the node's)")
	f.StringVar(
		&s.zone,
		"zone",
		"",
		"the machines that may fail together with this one, such as an availability zone; votes are spread over the zones",
	)
	f.Uint64Var(&s.capacity, "capacity", 0, "relative weight when sessions are placed (0 counts as 1)")
	f.StringVar(
		&s.auditLog,
		"audit-log",
		"",
		"append the audit log of admin calls to this file, in JSON (default: the log output, at any level)",
	)
	f.BoolVar(&s.onlyChecks, "check", false, "print the configuration as it was understood, with each value's source, and start nothing")
	f.StringVar(&s.logLevel, "log-level", "warn", "debug, info, warn or error; with --json the log is in JSON")
}

func (s *startFlags) addClusterFlags(f *pflag.FlagSet) {
	f.BoolVar(
		&s.init,
		"init",
		false,
		"be the first node of a new cluster: create its CA, and print the command with which other machines\njoin; later starts continue that cluster. The first start listens for an existing cluster for ten seconds",
	)
	f.StringSliceVar(&s.join, "join", nil, "management addresses of the cluster's nodes, this one's may be among them")
	f.StringVar(
		&s.joinTokenFile,
		"join-token-file",
		"",
		"file with the token of baton token create --role join, for a node whose certificate is not in --pki yet;\n- is standard input (default: BATON_JOIN_TOKEN)",
	)
	f.IntVar(&s.expect, "bootstrap-expect", 0, "how many empty nodes form a new cluster together (0: only join one)")
	f.StringVar(
		&s.cell,
		"cell",
		"",
		"the node's cell, in a cluster that has outgrown one Raft group; --bootstrap-expect empty nodes with a new\nname form a new cell (default: its cell so far, or first)",
	)
	f.StringSliceVar(&s.roles, "role", []string{"server", "worker"}, "server,worker: votes and owns sessions; worker: does not vote")
	f.StringSliceVar(
		&s.voterNames,
		"voter-names",
		nil,
		"names of the only nodes that may vote, for nodes that share their flags: any other node runs as with\n--role worker and without --bootstrap-expect",
	)
	f.StringArrayVar(&s.firstValues, "set", nil, firstValuesHelp)
}

func (s *startFlags) addAddressFlags(f *pflag.FlagSet) {
	f.StringVar(&s.userAddr, "user-addr", defaultUserListen, "where clients connect (QUIC, UDP)")
	f.StringVar(&s.mgmtAddr, "mgmt-addr", defaultMgmtListen, "where nodes and operators connect (TCP and UDP)")
	f.StringVar(
		&s.http,
		"http",
		"",
		"HTTP port with /livez, /readyz, /metrics and, on loopback, profiles, for example 127.0.0.1:7402 (default: none)",
	)
	f.StringVar(
		&s.advertiseHost,
		"advertise-host",
		"",
		"host that others reach this node at (default: that of --mgmt-addr, or this machine's as the nodes in --join see it)",
	)
	f.StringVar(&s.advertiseNetwork, "advertise-network", "", "choose that host from this interface or network, such as eth1 or 10.0.0.0/8")
	f.StringVar(&s.advertiseUser, "advertise-user-addr", "", "whole user address, for a node behind a forwarder")
	f.StringVar(&s.advertiseMgmt, "advertise-mgmt-addr", "", "whole management address, for a node behind a forwarder")
}

func (s *startFlags) addApplicationFlags(f *pflag.FlagSet, hasOwn bool) {
	if hasOwn {
		f.StringVar(&s.app, "app", appOwn, "application: own (the handlers of this program), kv or none")
	} else {
		f.StringVar(&s.app, "app", "kv", "application: kv or none")
	}
	f.DurationVar(
		&s.taskGrace,
		"task-grace",
		server.TaskGraceDefault,
		"how long a stopping node lets its tasks finish; keep it 30s below the stop timeout",
	)
}

func (s *startFlags) addWebFlags(f *pflag.FlagSet) {
	f.BoolVar(&s.web, "web", false, "serve browsers, the HTTP API and apps on the TCP port with the number of --user-addr")
	f.StringVar(
		&s.webCert,
		"web-cert",
		"",
		"public certificate for browsers, loaded again when it changes (default: plain HTTP, for this machine only)",
	)
	f.BoolVar(&s.allowsPlaintext, "allow-plaintext", false, "let the web and Redis ports serve other machines without TLS")
	f.StringVar(&s.webKey, "web-key", "", "private key of --web-cert")
	f.StringVar(&s.webPage, "web-page", "", "directory whose files the web port serves to everyone")
	f.StringVar(&s.webURL, "advertise-web-url", "", "URL at which apps reach this node through a proxy, such as https://node-1.example.com")
}

func (s *startFlags) addTuningFlags(f *pflag.FlagSet) {
	f.StringVar(&s.profile, "profile", defaultProfile, "timing: local, lan or wan")
	f.Var(
		(*sizeFlag)(&s.memory),
		"memory-limit",
		"the memory that this node may count on, for example 2GiB; its cache and the memory of clients follow from it (0: that of the machine or container)",
	)
	f.BoolVar(
		&s.supervise,
		"supervise",
		true,
		"keep a small process beside this one that reports its end to the other nodes at once (Linux)",
	)
}

// appOwn is the value of --app that selects the Mux of Main.
const appOwn = "own"

// validate reports all invalid flags at once. If there are none, it returns the Mux for --app and
// the log level. own is the Mux of Main, or nil.
func (s *startFlags) validate(own *handlers.Mux) (*handlers.Mux, slog.Level, error) {
	var errs []error
	if s.name == "" {
		errs = append(errs, errors.New("--name is required, because this machine has no host name"))
	}
	if s.data == "" {
		errs = append(errs, errors.New("--data is required, because HOME is not set"))
	}
	for _, a := range []struct {
		flag  string
		addrs []string
	}{
		{"--http", listIfSet(s.http)}, {"--user-addr", []string{s.userAddr}}, {"--mgmt-addr", []string{s.mgmtAddr}}, {"--join", s.join},
		{"--redis", listIfSet(s.redis.addr)}, {"--advertise-redis-addr", listIfSet(s.redis.advertise)},
		{"--advertise-user-addr", listIfSet(s.advertiseUser)}, {"--advertise-mgmt-addr", listIfSet(s.advertiseMgmt)},
	} {
		if len(a.addrs) > 0 {
			errs = append(errs, checkAddrs(a.flag, a.addrs))
		}
	}
	if _, err := netip.ParsePrefix(
		s.advertiseNetwork,
	); err != nil &&
		(strings.Contains(s.advertiseNetwork, "/") || net.ParseIP(s.advertiseNetwork) != nil) {
		errs = append(errs, errors.New("--advertise-network: want the name of an interface, or a network such as 10.0.0.0/8"))
	}
	if _, _, err := net.SplitHostPort(s.advertiseHost); err == nil {
		errs = append(errs, errors.New("--advertise-host takes no port: use --advertise-user-addr and --advertise-mgmt-addr for those"))
	}
	if s.advertiseNetwork != "" && !s.choosesHost() {
		errs = append(errs, errors.New("--advertise-network excludes a host in --mgmt-addr, --advertise-host and --advertise-mgmt-addr"))
	}
	if (s.webCert == "") != (s.webKey == "") {
		errs = append(errs, errors.New("--web-cert and --web-key must be given together"))
	}
	if !s.web && (s.webCert != "" || s.webPage != "" || s.webURL != "") {
		errs = append(errs, errors.New("--web-cert, --web-key, --web-page and --advertise-web-url need --web"))
	}
	if err := s.trace.validate(); err != nil {
		errs = append(errs, err)
	}
	if s.webPage != "" && !isDir(s.webPage) {
		errs = append(errs, fmt.Errorf("--web-page: %s is not a directory", s.webPage))
	}
	errs = append(errs, s.redis.validate())
	errs = append(errs, s.checkMembership())
	switch s.profile {
	case "local", "lan", "wan":
	default:
		errs = append(errs, fmt.Errorf("--profile %q: want local, lan or wan", s.profile))
	}
	if s.devNames {
		errs = append(errs, s.checkDevNames())
	}
	mux := handlers.NewMux()
	switch {
	case s.app == appOwn && own != nil:
		mux = own
	case s.app == "kv":
		mux = handlers.KV()
	case s.app == "demo" && extension.DemoMux != nil: // only the command demo starts such nodes, so the help omits this value
		mux = extension.DemoMux(s.name)
	case s.app == "none":
	default:
		errs = append(errs, fmt.Errorf("--app %q: want kv or none", s.app))
	}
	var level slog.Level
	if err := level.UnmarshalText([]byte(strings.ToUpper(s.logLevel))); err != nil {
		errs = append(errs, fmt.Errorf("--log-level %q: want debug, info, warn or error", s.logLevel))
	}
	if err := errors.Join(errs...); err != nil {
		return nil, 0, usageError{err, "baton start"}
	}
	return mux, level, nil
}

// checkMembership validates the flags that say which cluster the node is in, and with which role.
func (s *startFlags) checkMembership() error {
	var errs []error
	switch {
	case s.expect < 0:
		errs = append(errs, errors.New("--bootstrap-expect must not be negative"))
	case s.init && (len(s.join) > 0 || s.expect > 0 || !slices.Contains(s.roles, "server")):
		errs = append(errs, errors.New("--init creates a cluster, so it excludes --join, --bootstrap-expect and --role worker"))
	case !s.init && s.expect == 0 && len(s.join) == 0:
		errs = append(errs, errors.New("--join is required, or --init for the first node of a new cluster"))
	case s.expect > 1 && len(s.join) == 0:
		errs = append(errs, errors.New("--bootstrap-expect above 1 needs --join"))
	}
	if s.cell != "" && s.cell != "first" && len(s.join) == 0 {
		errs = append(errs, errors.New("--cell needs --join, because a further cell forms in a running cluster"))
	}
	if !slices.Contains(s.roles, "worker") || slices.ContainsFunc(s.roles, func(r string) bool { return r != "worker" && r != "server" }) {
		errs = append(errs, fmt.Errorf("--role %q: want server,worker or worker", strings.Join(s.roles, ",")))
	}
	return errors.Join(errs...)
}

// webConfig returns the configuration for browser clients, or nil without --web.
func (s *startFlags) webConfig(page fs.FS) *server.Web {
	if !s.web {
		return nil
	}
	if s.webPage != "" {
		page = os.DirFS(s.webPage)
	}
	web := &server.Web{CertFile: s.webCert, KeyFile: s.webKey, Page: page, AdvertiseURL: s.webURL}
	if s.devNames {
		web.AwaitedToken = devToken
		web.OwnHostOnly = true // the token is no secret
	}
	return web
}

type startedJSON struct {
	Name     string `json:"name"`
	ID       string `json:"id"`
	UserAddr string `json:"user_addr"`
	MgmtAddr string `json:"mgmt_addr"`
}

// start runs a node until it stops by itself or ctx ends.
func (p *program) start(ctx context.Context, s startFlags) error {
	mux, level, err := s.validate(p.mux)
	if err != nil {
		return err
	}
	if p.Prepare != nil {
		p.Prepare(s.supervise)
	}
	hangups := make(chan os.Signal, 1)
	signal.Notify(hangups, syscall.SIGHUP) // early: the default action would end the process
	defer signal.Stop(hangups)
	log := p.console.newServerLog(level)
	for _, name := range p.unknown {
		log.Warn("an environment variable matches no flag: see baton start --help", "name", name)
	}
	for _, warning := range s.warnings {
		log.Warn(warning)
	}
	return s.followHost(ctx, log, func(ctx context.Context, host string, serves *atomic.Bool) error {
		return p.runNode(ctx, s, host, mux, log, func(node *server.Node) {
			serves.Store(true)
			go p.reloadOnHangup(ctx, node, hangups)
		})
	})
}

// runNode runs a node that announces the given host, and calls onOpen when it has found its cluster.
func (p *program) runNode(
	ctx context.Context,
	s startFlags,
	host string,
	mux *handlers.Mux,
	log *slog.Logger,
	onOpen func(*server.Node),
) error {
	err := s.checkFounding(ctx, &p.console)
	if err == nil {
		err = obtainCertificate(ctx, &p.console, s, log)
	}
	if err != nil {
		if ctx.Err() != nil {
			return nil // interrupted before any node responded
		}
		return classifyStartError(err)
	}
	config, err := p.buildConfig(s, mux, log)
	if err != nil {
		return err
	}
	if config.MgmtAddr == s.mgmtAddr && slices.Equal(config.Join, s.join) { // the option Configure may have changed them
		config.AdvertiseHost = cmp.Or(config.AdvertiseHost, host)
	}
	flushTraces, err := s.trace.configure(ctx, &config, log)
	if err != nil {
		return err
	}
	defer flushTraces()
	node, err := server.Open(ctx, config)
	if err != nil {
		if ctx.Err() != nil {
			return nil // interrupted before the node had joined
		}
		return classifyStartError(toUsageError(err, "baton start"))
	}
	onOpen(node)
	_, err = readLocalNode(s.data)
	isFirstStart := errors.Is(err, fs.ErrNotExist) // starts that have failed do not count
	recordLocalNode(&p.console, s, node, log)
	return p.serveNode(ctx, s, node, isFirstStart)
}

// reloadOnHangup reloads the node's certificates and keys after each SIGHUP, until the node stops.
func (p *program) reloadOnHangup(ctx context.Context, node *server.Node, hangups <-chan os.Signal) {
	for {
		select {
		case <-hangups:
			if node.Reload(ctx) == nil { // the node logs errors as warnings
				p.console.logf("SIGHUP: certificates and keys were reloaded")
			}
		case <-node.Done():
			return
		}
	}
}

// buildConfig converts the flags, creates the audit log, and applies the option Configure.
func (p *program) buildConfig(s startFlags, mux *handlers.Mux, log *slog.Logger) (server.Config, error) {
	config, err := p.convertFlags(s, mux, log)
	if err != nil {
		return config, err
	}
	if config.Audit, err = newAuditLog(&p.console, s.auditLog, log); err != nil {
		return config, err
	}
	if p.configure != nil {
		if err := p.configure(&config); err != nil {
			return config, localError{err}
		}
	}
	return config, nil
}

// convertFlags returns a node's configuration. It writes no file.
func (p *program) convertFlags(s startFlags, mux *handlers.Mux, log *slog.Logger) (server.Config, error) {
	config := server.Config{
		Name:           s.name,
		Cell:           s.cell,
		Data:           s.data,
		UserAddr:       s.userAddr,
		MgmtAddr:       s.mgmtAddr,
		AdvertiseHost:  s.advertiseHost,
		AdvertiseUser:  s.advertiseUser,
		AdvertiseMgmt:  s.advertiseMgmt,
		PKI:            s.pki,
		Zone:           s.zone,
		Profile:        s.profile,
		HTTPAddr:       s.http,
		Access:         s.access,
		Quotas:         s.quotas,
		Tuning:         s.tuning,
		Join:           s.join,
		Expect:         s.expect,
		Mux:            mux,
		RedisBudget:    s.redisBudget,
		Lease:          s.lease,
		TaskGrace:      s.taskGrace,
		DiskBudget:     s.diskBudget,
		MemoryLimit:    s.memory,
		AllowPlaintext: s.allowsPlaintext,
		Backups:        s.backups,
		BackupKeys:     s.backupKeys,
		OpenBucket:     s3.Open,
		TuneGC:         true,
		TrustClocks:    s.devNames,
		Web:            s.webConfig(p.page),
		NonVoter:       !slices.Contains(s.roles, "server"),
		Capacity:       s.capacity,
		Version:        p.version(),
		Log:            log,
	}
	if s.init {
		config.Expect = 1
	}
	if s.init || s.expect == 0 && slices.Equal(s.join, []string{s.mgmtAddr}) { // the first node, also of a restored cluster
		config.ExpectedNodes = defaultVoters
	}
	if s.devNames {
		config.Authorize = acceptName
	}
	err := s.redis.configure(&p.console, &config)
	return config, err
}

// serveNode announces an open node and waits until it stops by itself. If ctx ends first, it shuts
// the node down.
func (p *program) serveNode(ctx context.Context, s startFlags, node *server.Node, isFirstStart bool) error {
	p.console.print(startedJSON{node.Name(), node.ID(), node.UserAddr(), node.MgmtAddr()}, func(w io.Writer) {
		fmt.Fprintf(w, "node %s (%s) serves clients on %s, management on %s\n", node.Name(), node.ID(), node.UserAddr(), node.MgmtAddr())
	})
	if p.started != nil {
		p.started(node)
	}
	if s.init && isFirstStart {
		printJoinCommand(ctx, &p.console, s, node)
	}
	select {
	case <-node.Done():
		err := node.Err()
		_ = node.Close()
		if err == nil && node.Left() {
			p.console.logf("the node has left its cluster permanently")
			return nil
		}
		if err == nil {
			err = errors.New("the node stopped by itself")
		}
		return localError{err}
	case <-ctx.Done():
	}
	if context.Cause(ctx) == errHostChanged { // nobody can reach it
		return node.Close()
	}
	p.console.logf("draining; a second signal stops at once")
	return p.stopNode(node)
}

// stopNode shuts the node down gracefully, or at once when a second signal arrives. It sets no
// timeout, because Shutdown has its own.
func (p *program) stopNode(node *server.Node) error {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	go func() {
		select {
		case <-p.secondSignal:
			cancel()
		case <-ctx.Done():
		}
	}()
	err := node.Shutdown(ctx)
	cut := ctx.Err() != nil
	closeErr := node.Close()
	if err == nil {
		err = closeErr
	}
	if err != nil && !cut {
		return localError{err}
	}
	return nil
}

// classifyStartError returns err unchanged if the cluster refused the node (exit code 4), and wraps
// any other error as a localError (exit code 1).
func classifyStartError(err error) error {
	if typed, ok := errors.AsType[*baton.Error](err); ok {
		switch typed.Code.String() {
		case "wrong_cluster", "name_in_use", "not_authorised", "worker_fenced", "predecessor_alive", "id_used", "no_authority",
			"token_unknown", "token_used", "token_expired", "token_revoked", "token_wrong_name", "token_wrong_cluster":
			return err
		}
	}
	return localError{err}
}

// listIfSet returns a list with addr, or nil if addr is empty.
func listIfSet(addr string) []string {
	if addr == "" {
		return nil
	}
	return []string{addr}
}
