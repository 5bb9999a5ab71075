package batontest

import (
	"bytes"
	"io"
	"log/slog"

	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/handlers"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/lab/memcluster"
	"github.com/baton-cluster/baton/server"
	"github.com/baton-cluster/baton/worker/handler"
	"github.com/baton-cluster/baton/worker/muxparts"
)

const nodeCount = 3

// newWorld returns a cluster in which each start of a node gets a new Mux.
func newWorld(newMux func() *handlers.Mux, output io.Writer) *memcluster.Cluster {
	return memcluster.New(memcluster.Config{
		Nodes: nodeCount,
		NewApplication: func(n *memcluster.Node) memcluster.Application {
			parts := muxparts.Of(newMux(), slog.Default())
			parts.App = crashingApp{parts.App, n}
			return memcluster.Application{Parts: parts}
		},
		ExpiryHook:     muxparts.Of(newMux(), slog.Default()).App.Hooks().Expiry,
		HandlerTimeout: server.HandlerTimeoutDefault,
		Admit:          grantFor,
		Logger:         slog.New(slog.NewTextHandler(output, &slog.HandlerOptions{Level: slog.LevelWarn})),
	})
}

// grantFor accepts every client. Its credentials are its identity, a zero byte and its claims. Its pass is its last grant.
func grantFor(first *wire.ClientFrame) *wire.Grant {
	attach, grant := first.GetAttach(), &wire.Grant{}
	credentials := attach.GetCredentials()
	if attach == nil {
		credentials = first.GetOpen().GetCredentials()
	}
	if !attach.GetFresh() {
		_ = proto.Unmarshal(attach.GetPass(), grant) // a node of memcluster wrote it
	}
	user, claims, _ := bytes.Cut(credentials, []byte{0})
	grant.Identity, grant.Claims = string(user), claims
	return grant
}

// crashingApp skips the hook OnEnd after a crash, as the end of a process does.
type crashingApp struct {
	handler.Application
	node *memcluster.Node
}

func (a crashingApp) End(session string, why handler.EndReason) {
	if !a.node.HasCrashed() {
		a.Application.End(session, why)
	}
}
