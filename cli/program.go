package cli

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/baton-cluster/baton/cli/internal/extension"
	"github.com/baton-cluster/baton/internal/input"
)

// program is one run of the command line. Its fields hold everything that comes from the operating
// system, so that tests can run commands in their own process.
type program struct {
	options
	console console
	// Signals delivers SIGINT and SIGTERM. The first signal cancels the command's context, and the
	// second closes secondSignal.
	Signals <-chan os.Signal
	// Prepare, if set, sets up this process for running a node; see prepareProcess.
	Prepare func(supervise bool)

	secondSignal chan struct{}
	unknown      []string              // BATON_* environment variables that match no flag
	configured   map[string]configured // the flags that a variable or the configuration file has set
	usage        string                // usage line to print, if the command line was invalid
}

// Run executes one command line and returns the exit code.
func (p *program) Run(ctx context.Context, args []string) int {
	ctx, stop := p.withSignals(ctx)
	defer stop()
	out := &output{Writer: p.console.Stdout}
	p.console.Stdout = out
	root := p.newRootCmd()
	root.SetArgs(args)
	root.SetIn(p.console.Stdin)
	root.SetOut(p.console.Stdout)
	root.SetErr(p.console.Stderr)
	cmd, err := root.ExecuteContextC(ctx)
	switch {
	case err != nil && !p.console.ran:
		p.console.global.json = p.console.global.json || p.wantsJSON(args)
		err = usageError{err, cmd.CommandPath()}
		if !cmd.HasSubCommands() {
			p.usage = cmd.UseLine()
		}
	case errors.Is(err, errInterrupted) && errors.As(err, new(usageError)): // while the file of a flag was read
		err = errInterrupted
	case ctx.Err() != nil && (exitCode(err) == exitNoCluster || errors.Is(err, context.Canceled)):
		err = localError{errors.New("interrupted before the response arrived; the request may still take effect")}
	case ctx.Err() == nil && err == nil && out.err != nil:
		err = localError{fmt.Errorf("the result could not be written: %w", out.err)}
	}
	return p.reportError(err)
}

// wantsJSON reports whether args or the environment request JSON output. It is used when cobra
// failed to parse the command line, so that the usage error still has the requested format.
func (p *program) wantsJSON(args []string) bool {
	set, _ := p.console.Env(envName("json"))
	want, _ := input.Bool(set)
	for _, a := range args {
		switch v, given := strings.CutPrefix(a, "--json="); {
		case a == "--":
			return want
		case a == "--json":
			want = true
		case given:
			want, _ = strconv.ParseBool(v)
		}
	}
	return want
}

// withSignals returns a context that the first signal cancels, and a function that stops listening
// for signals. The second signal closes p.secondSignal.
func (p *program) withSignals(ctx context.Context) (context.Context, func()) {
	p.secondSignal = make(chan struct{})
	ctx, cancel := context.WithCancel(ctx)
	quit, done := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(done)
		for n := 0; ; n++ {
			select {
			case <-quit:
				return
			case <-p.Signals:
				switch n {
				case 0:
					cancel()
				case 1:
					close(p.secondSignal)
				}
			}
		}
	}()
	return ctx, func() { close(quit); <-done; cancel() }
}

// newRootCmd returns the root command with all subcommands.
func (p *program) newRootCmd() *cobra.Command {
	root := &cobra.Command{
		Use:           "baton",
		Short:         "Live client sessions that survive their servers",
		Long:          "Baton keeps live client sessions alive while the nodes under them are drained,\nrestarted and killed: one owner by consensus, nothing acknowledged lost, nothing twice.",
		Example:       "  baton dev\n  baton start --init\n  baton status --addr 127.0.0.1:7401 --pki ./pki",
		SilenceErrors: true,
		SilenceUsage:  true,
		Args:          cobra.ArbitraryArgs,
		RunE:          requireSubcommand,
	}
	f := root.PersistentFlags()
	f.StringVar(
		&p.console.global.config,
		"config",
		"",
		"YAML file with flags by name (environment BATON_CONFIG); flags and BATON_* variables win over it",
	)
	f.BoolVar(&p.console.global.json, "json", false, "print JSON: one object, or one a line")
	f.BoolVarP(&p.console.global.quiet, "quiet", "q", false, "print no progress")
	root.SetFlagErrorFunc(func(cmd *cobra.Command, err error) error {
		if args := cmd.Flags().Args(); cmd.HasSubCommands() && len(args) > 0 { // an unknown subcommand explains the unknown flag
			return requireSubcommand(cmd, args)
		}
		return err
	})
	root.PersistentPreRunE = func(cmd *cobra.Command, _ []string) error { return p.fillFlags(cmd) }
	for _, g := range p.commandGroups() {
		root.AddGroup(&cobra.Group{ID: g.title, Title: g.title + ":"})
		for _, cmd := range g.commands {
			cmd.GroupID = g.title
			root.AddCommand(cmd)
		}
	}
	root.AddCommand(newVersionCmd(&p.console, p.version()))
	typeFlags(root)
	shortenHelp(root)
	return root
}

type commandGroup struct {
	title    string
	commands []*cobra.Command
}

// commandGroups returns all commands, grouped by task for --help, with the everyday commands first.
func (p *program) commandGroups() []commandGroup {
	con := &p.console
	groups := []commandGroup{
		{"Run", []*cobra.Command{
			newDevCmd(con, p.page, p.mux != nil),
			p.newTestCmd(),
			p.newStartCmd(),
			p.newAgentCmd(),
			newSuperviseCmd(con),
		}},
		{
			"Watch",
			[]*cobra.Command{
				newStatusCmd(con),
				newTopCmd(con),
				newReportCmd(con),
				newDashboardCmd(con),
				newVerifyCmd(con),
				newDebugCmd(con),
			},
		},
		{
			"Sessions and users",
			[]*cobra.Command{
				newLoginsCmd(con),
				newSessionCmd(con),
				newExportCmd(con),
				newImportCmd(con),
				newEraseCmd(con),
				newClientsCmd(con),
				newTokenCmd(con),
				newRedisCmd(con),
			},
		},
		{
			"Move sessions",
			[]*cobra.Command{
				newDrainCmd(con),
				newUndrainCmd(con),
				newRebalanceCmd(con),
				newMigrateCmd(con),
				newMovesCmd(con),
			},
		},
		{
			"Cluster, nodes and certificates",
			[]*cobra.Command{
				newSettingsCmd(con),
				newPkiCmd(con),
				newLockOutCmd(con),
				newRaftCmd(con),
				newCellsCmd(con),
				newLeaveCmd(con),
				newUpgradeCmd(con),
				newKeysCmd(con),
			},
		},
		{"Back up and recover", []*cobra.Command{newSnapshotCmd(con), newRecoverCmd(con), newFenceCmd(con), newTimeJumpCmd(con)}},
		{"Measure", nil},
	}
	if extension.Commands != nil {
		further := extension.Commands(extensionConsole{con})
		for i, g := range groups {
			groups[i].commands = append(g.commands, further[g.title]...)
		}
	}
	return slices.DeleteFunc(groups, func(g commandGroup) bool { return len(g.commands) == 0 })
}

// requireSubcommand is the RunE of commands that only have subcommands. It reports a missing or
// unknown subcommand, and suggests similar names.
func requireSubcommand(cmd *cobra.Command, args []string) error {
	if len(args) == 0 {
		return errors.New("a command is required")
	}
	cmd.SuggestionsMinimumDistance = 2
	if near := cmd.SuggestionsFor(args[0]); len(near) > 0 {
		slices.Sort(near)
		return fmt.Errorf("unknown command %q: do you mean %s?", args[0], strings.Join(near, " or "))
	}
	return fmt.Errorf("unknown command %q", args[0])
}

// optionalArg returns a command's only argument, or "" if it has none.
func optionalArg(args []string) string {
	if len(args) == 0 {
		return ""
	}
	return args[0]
}

// reportError prints err, unless it is nil, and returns the exit code for it.
func (p *program) reportError(err error) int {
	code := exitCode(err)
	if errors.As(err, new(childStatus)) {
		return code
	}
	var found violation
	if err == nil || errors.As(err, &found) {
		if err != nil {
			fmt.Fprintln(p.console.Stderr, "baton:", err)
		}
		return code
	}
	var printed printedError
	if p.console.global.json && !errors.As(err, &printed) {
		p.console.printJSON(toErrorJSON(err, code))
	}
	if p.console.logs && p.console.global.json { // standard error is a JSON log, so the error must be a record, too
		p.console.newLog(slog.LevelError).Error("baton failed", "err", err)
		return code
	}
	if errors.As(err, new(severalClustersError)) { // it has a line for each cluster
		fmt.Fprintln(p.console.Stderr, "baton:", err)
		return code
	}
	fmt.Fprintln(p.console.Stderr, "baton:", strings.ReplaceAll(err.Error(), "\n", "; "))
	if usage, ok := errors.AsType[usageError](err); ok {
		if p.usage != "" {
			fmt.Fprintln(p.console.Stderr, "Usage:", p.usage)
		}
		fmt.Fprintf(p.console.Stderr, "Run '%s --help' for more.\n", usage.command)
	}
	return code
}
