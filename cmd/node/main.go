// Command node is Baton's binary, built as bin/baton. Package cli has its commands.
package main

import "github.com/baton-cluster/baton/cli"

// version is set by the build: -ldflags "-X main.version=…".
var version string

func main() { cli.Main(nil, cli.Version(version)) }
