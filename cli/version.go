package cli

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"regexp"
	"runtime/debug"
	"strings"

	"github.com/spf13/cobra"

	"github.com/baton-cluster/baton/admin"
)

const (
	// sourceVersion is the version of Baton that this source has; see "Releases" in CONTRIBUTING.md.
	sourceVersion = "0.8.0"
	modulePath    = "github.com/baton-cluster/baton"
)

func (p *program) version() string { return cmp.Or(p.build, describeVersion(readBuildInfo())) }

// readBuildInfo returns what Go has recorded about the build, which may be nothing.
func readBuildInfo() *debug.BuildInfo {
	info, _ := debug.ReadBuildInfo()
	return cmp.Or(info, &debug.BuildInfo{})
}

// describeVersion returns the version of a program that was built without one. That is the main module's version without
// its "v", if Go knows it. Otherwise it is Baton's version with "+dev" and, if it is known, the commit: 0.8.0+dev.5f0c2a91.
func describeVersion(info *debug.BuildInfo) string {
	// In a clone of Baton, Go derives a version from the tags that the clone happens to have, such as v0.0.0-….
	isClone := info.Main.Path == modulePath && info.Main.Sum == ""
	if v := info.Main.Version; v != "" && v != "(devel)" && !isClone && findUntaggedCommit(info) == "" {
		return strings.TrimPrefix(v, "v")
	}
	if rev, dirty := findRevision(info); rev != "" {
		return fmt.Sprintf("%s+dev.%.8s%s", sourceVersion, rev, dirty)
	}
	return sourceVersion + "+dev"
}

// pseudoVersion matches the version that Go gives to a commit without a tag.
var pseudoVersion = regexp.MustCompile(`[-.]\d{14}-([0-9a-f]{12})$`)

// findUntaggedCommit returns the commit of Baton that `go install` has built, or "" if Go names it by a tag.
func findUntaggedCommit(info *debug.BuildInfo) string {
	if m := pseudoVersion.FindStringSubmatch(info.Main.Version); m != nil && info.Main.Path == modulePath {
		return m[1]
	}
	return ""
}

// stampedCommit is set by the linker in a release; see .goreleaser.yaml.
var stampedCommit string

type versionJSON struct {
	Version      string `json:"version"`
	Commit       string `json:"commit"`
	FeatureLevel int    `json:"feature_level"`
	Wire         int    `json:"wire"`
}

// findRevision returns the revision that a program was built from, or "" if it is unknown. dirty is "-dirty" if the
// source had changes.
func findRevision(info *debug.BuildInfo) (rev, dirty string) {
	for _, s := range info.Settings {
		switch {
		case s.Key == "vcs.revision":
			rev = s.Value
		case s.Key == "vcs.modified" && s.Value == "true":
			dirty = "-dirty"
		}
	}
	return cmp.Or(rev, findUntaggedCommit(info)), dirty
}

func newVersionCmd(con *console, version string) *cobra.Command {
	return &cobra.Command{
		Use:     "version",
		Short:   "Print version, commit, and format levels",
		Example: "  baton version --json",
		Args:    cobra.NoArgs,
		RunE: con.wrapRun(func(context.Context, []string) error {
			rev, dirty := findRevision(readBuildInfo())
			v := versionJSON{
				Version:      version,
				Commit:       cmp.Or(stampedCommit, rev+dirty),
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
