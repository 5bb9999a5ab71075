package extras

import (
	"context"
	"os"

	"github.com/spf13/cobra"

	"github.com/baton-cluster/baton/batontest/testengine"
	"github.com/baton-cluster/baton/cli/internal/extension"
)

func newTestEngineCmd(con extension.Console) *cobra.Command {
	return &cobra.Command{
		Use:     "test-engine",
		Short:   "Run clusters in memory for the test kits of TypeScript and Python, which start this command",
		Example: "  baton test-engine",
		Hidden:  true,
		Args:    cobra.NoArgs,
		RunE: con.Run(func(ctx context.Context, _ []string) error {
			context.AfterFunc(ctx, func() { os.Exit(1) }) // after a signal
			testengine.Main()
			return nil
		}),
	}
}
