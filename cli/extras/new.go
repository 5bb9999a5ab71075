package extras

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"github.com/spf13/cobra"

	"github.com/baton-cluster/baton/cli/internal/extension"
	"github.com/baton-cluster/baton/lab/scaffold"
)

type projectJSON struct {
	Dir      string `json:"dir"`
	Language string `json:"language"`
	Tutorial string `json:"tutorial"`
}

func newProjectCmd(con extension.Console) *cobra.Command {
	var language, cloneFlag string
	cmd := &cobra.Command{
		Use:   "new DIR",
		Short: "Write a small project: a chat room with a page and a test",
		Long: "Writes a project into DIR, which must be missing or empty. There, `make dev` runs it on three nodes,\n" +
			"and `make test` tests it. The project gets a copy of Baton's package from your clone, so others can\n" +
			"build it without the clone. `make update-baton CLONE=DIR` replaces that copy.",
		Example: "  baton new ../room\n  baton new ../room --lang python",
		Args:    cobra.ExactArgs(1),
	}
	cmd.Flags().StringVar(&language, "lang", "typescript", "the language of the handlers: typescript, python or go")
	cmd.Flags().
		StringVar(&cloneFlag, "clone", "", "your clone of Baton (default: the clone that holds this program, or the current directory)")
	cmd.RunE = con.Run(func(ctx context.Context, args []string) error {
		clone, err := scaffold.FindClone(cloneCandidates(cloneFlag)...)
		if err != nil {
			return con.UsageError(fmt.Errorf("%w: name its directory with --clone", err), cmd.CommandPath())
		}
		switch err := scaffold.Write(args[0], language); {
		case errors.Is(err, scaffold.ErrLanguage):
			return con.UsageError(err, cmd.CommandPath())
		case err != nil:
			return con.LocalError(err)
		}
		if err := scaffold.CopySDK(ctx, args[0], clone); err != nil {
			return con.LocalError(err)
		}
		out := projectJSON{Dir: args[0], Language: language, Tutorial: scaffold.TutorialPath(args[0], clone, language)}
		con.Print(out, func(w io.Writer) {
			fmt.Fprintf(w, "Your project is ready. Run it on three nodes:\n  make -C %q dev\n\nIts tutorial is %s\n", out.Dir, out.Tutorial)
		})
		return nil
	})
	return cmd
}

// cloneCandidates returns the directories that may be the user's clone.
func cloneCandidates(flag string) []string {
	if flag != "" {
		return []string{flag}
	}
	program, err := os.Executable()
	if err != nil {
		return []string{"."}
	}
	return []string{filepath.Dir(filepath.Dir(program)), "."} // make writes CLONE/bin/baton
}
