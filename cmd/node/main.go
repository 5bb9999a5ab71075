// Command node is the same program as cmd/baton.
package main

import (
	"github.com/baton-cluster/baton/cli"
	"github.com/baton-cluster/baton/internal/lab/commands"
)

// version is set by the build: -ldflags "-X main.version=…".
var version string

func main() {
	commands.Register()
	cli.Main(nil, cli.Version(version))
}
