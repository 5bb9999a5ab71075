package cli

import (
	"io/fs"

	"github.com/baton-cluster/baton/handlers"
	"github.com/baton-cluster/baton/server"
)

// Option adapts the command line to your program; see [Main].
type Option func(*options)

// options holds the arguments of Main. With the zero value the program behaves like bin/baton.
type options struct {
	mux       *handlers.Mux
	build     string
	configure func(*server.Config) error
	started   func(*server.Node)
	page      fs.FS
}

// Version sets the version that the "version" and "status" commands print. The default is the
// version of the main module that Go recorded in the binary, or else Baton's version with "+dev".
func Version(version string) Option { return func(o *options) { o.build = version } }

// Configure sets a function that may change a node's configuration after the flags have been
// applied: it sets Authorize, for example. An error ends "start" with exit code 1.
func Configure(f func(*server.Config) error) Option { return func(o *options) { o.configure = f } }

// Started sets a function that is called once the node serves clients, so that the program can use
// [server.Node.Call] and [server.Node.Access]. It must not block, and need not stop the node.
func Started(f func(*server.Node)) Option { return func(o *options) { o.started = f } }

// Page sets the files of the application's web page, with index.html at the root. "start --web"
// serves them at /, and "dev" at /app/. In both places the page can import /baton.js and connect
// to its own origin.
func Page(files fs.FS) Option { return func(o *options) { o.page = files } }
