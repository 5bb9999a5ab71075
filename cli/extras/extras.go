// Package extras has the commands of bin/baton that package cli leaves out, so that a program links them only if it wants
// them: new, demo, bench and test-engine.
package extras

import (
	"errors"

	"github.com/spf13/cobra"

	"github.com/baton-cluster/baton/cli/internal/extension"
	"github.com/baton-cluster/baton/lab/demo"
)

// Register adds the commands to this program. Call it before cli.Main.
func Register() {
	extension.DemoMux = demo.NewMux
	extension.Commands = func(con extension.Console) map[string][]*cobra.Command {
		return map[string][]*cobra.Command{
			"Run":     {newProjectCmd(con), newDemoCmd(con), newTestEngineCmd(con)},
			"Measure": {newBenchCmd(con)},
		}
	}
}

// markIfLocal gives a demo.LocalError the exit code of a failure on this machine.
func markIfLocal(con extension.Console, err error) error {
	if _, local := errors.AsType[demo.LocalError](err); local {
		return con.LocalError(err)
	}
	return err
}
