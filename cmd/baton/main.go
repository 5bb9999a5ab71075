// Command baton runs and operates the nodes of a Baton cluster. Package cli has its commands.
package main

import (
	"github.com/baton-cluster/baton/cli"
	"github.com/baton-cluster/baton/cli/extras"
)

// version is set by the build: -ldflags "-X main.version=…". Without it a build from a clone
// reports the version of its source with "+dev".
var version string

func main() {
	extras.Register()
	cli.Main(nil, cli.Version(version))
}
