package cli

import (
	"cmp"
	"context"
	"io"

	"github.com/spf13/cobra"

	"github.com/baton-cluster/baton/cli/internal/extension"
)

// extensionConsole implements extension.Console.
type extensionConsole struct{ con *console }

func (e extensionConsole) Run(body func(context.Context, []string) error) func(*cobra.Command, []string) error {
	return e.con.wrapRun(body)
}

func (e extensionConsole) Print(v any, text func(io.Writer)) { e.con.print(v, text) }
func (e extensionConsole) Logf(format string, args ...any)   { e.con.logf(format, args...) }
func (extensionConsole) FormatMicros(us int64) string        { return formatMicros(us) }

func (e extensionConsole) Progress() (io.Writer, bool) {
	if e.con.global.quiet {
		return nil, false
	}
	return e.con.Stderr, isTerminal(e.con.Stderr)
}

func (e extensionConsole) Colorize(w io.Writer, good bool, text string) string {
	if good {
		return e.con.colorize(w, ansiGreen, text)
	}
	return e.con.colorize(w, ansiRed, text)
}

func (extensionConsole) AddClientFlags(cmd *cobra.Command) func() (extension.Cluster, error) {
	var u clientFlags
	u.addFlags(cmd)
	return func() (extension.Cluster, error) {
		return extension.Cluster{
			MgmtAddrs: u.addrs,
			UserAddrs: u.userAddrs,
			PKI:       u.pki,
			Timeout:   u.timeout,
			Identity:  u.identity,
		}, cmp.Or(u.checkAddrs(), clusterChoiceOf(cmd.Context()).refusal)
	}
}

func (extensionConsole) NameCluster(ctx context.Context, c extension.Cluster) {
	clusterChoiceOf(ctx).name(ctx, c.MgmtAddrs, c.PKI)
}

func (extensionConsole) CheckAddr(flag, addr string) error { return checkAddrs(flag, []string{addr}) }

func (extensionConsole) UsageError(err error, command string) error { return usageError{err, command} }
func (extensionConsole) LocalError(err error) error                 { return localError{err} }
func (extensionConsole) PrintedError(err error) error               { return printedError{err} }
func (extensionConsole) Violation(message string) error             { return violation{message} }
