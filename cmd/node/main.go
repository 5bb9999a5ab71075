// Command node is the same program as cmd/baton.
package main

import (
	"github.com/baton-cluster/baton/cli"
	"github.com/baton-cluster/baton/cli/extras"
)

// version is set by the build: -ldflags "-X main.version=…".
var version string

func main() {
	extras.Register()
	cli.Main(nil, cli.Version(version))
}
