package cli

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"runtime/debug"
	"strings"

	"github.com/spf13/cobra"

	"github.com/baton-cluster/baton/admin"
)

func (p *program) version() string { return cmp.Or(p.build, readModuleVersion(), "dev") }

// readModuleVersion returns the main module's version without its "v", as "go install" records
// it, or "" if it is unknown.
func readModuleVersion() string {
	info, ok := debug.ReadBuildInfo()
	if !ok || info.Main.Version == "(devel)" {
		return ""
	}
	return strings.TrimPrefix(info.Main.Version, "v")
}

// stampedCommit is set by the linker in a release; see .goreleaser.yaml.
var stampedCommit string

type versionJSON struct {
	Version      string `json:"version"`
	Commit       string `json:"commit"`
	FeatureLevel int    `json:"feature_level"`
	Wire         int    `json:"wire"`
}

// readCommit returns the revision that the binary was built from, or "" if it is unknown.
func readCommit() string {
	info, ok := debug.ReadBuildInfo()
	if !ok {
		return ""
	}
	var rev, dirty string
	for _, s := range info.Settings {
		switch {
		case s.Key == "vcs.revision":
			rev = s.Value
		case s.Key == "vcs.modified" && s.Value == "true":
			dirty = "-dirty"
		}
	}
	if rev == "" {
		return ""
	}
	return rev + dirty
}

func newVersionCmd(con *console, version string) *cobra.Command {
	return &cobra.Command{
		Use:     "version",
		Short:   "Print version, commit, and format levels",
		Example: "  baton version --json",
		Args:    cobra.NoArgs,
		RunE: con.wrapRun(func(context.Context, []string) error {
			v := versionJSON{
				Version:      version,
				Commit:       cmp.Or(stampedCommit, readCommit()),
				FeatureLevel: admin.FeatureLevel,
				Wire:         admin.WireVersion,
			}
			con.print(v, func(w io.Writer) {
				fmt.Fprintf(w, "baton %s %s (feature level %d, wire %d)\n", v.Version, v.Commit, v.FeatureLevel, v.Wire)
			})
			return nil
		}),
	}
}
