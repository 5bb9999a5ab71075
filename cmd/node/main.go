// Command node is the same program as cmd/baton.
package main

import "github.com/baton-cluster/baton/cli"

// version is set by the build: -ldflags "-X main.version=…".
var version string

func main() { cli.Main(nil, cli.Version(version)) }
