package paths

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/baton-cluster/baton/internal/wire"
)

// A driver connects one kind of client.
type driver struct {
	name string
	// needsNode is set if the client needs Node.js, and usesWeb if it connects to the web port.
	needsNode, usesWeb bool
	// dial returns a client that works until the test ends.
	dial func(*testing.T, *cluster, login) client
}

var drivers = []driver{
	{name: "Go", dial: dialGo},
	{name: "page", needsNode: true, usesWeb: true, dial: dialPage},
	{name: "HTTP", usesWeb: true, dial: dialHTTP},
}

// login says who a client is, and where it connects.
type login struct {
	credentials string
	// addr is the user address of a node or of a proxy. The client goes on with spare if addr is lost.
	addr, spare string
	// relayed is set if the client must not connect to the session's owner.
	relayed bool
}

func (l login) addrs() []string {
	return slices.DeleteFunc([]string{l.addr, l.spare}, func(addr string) bool { return addr == "" })
}

// A client repeats requests as its documentation says. Its errors are refusals.
type client interface {
	// open opens a private session.
	open(ctx context.Context, id string) error
	// session returns a handle. It need not contact a node.
	// Without a secret it is a login, which opens its session on first use.
	session(id string, secret []byte) session
}

// A session is safe for concurrent use.
type session interface {
	call(ctx context.Context, method string, in input) (output, error)
	query(ctx context.Context, method string, in input) (output, error)
	// leave ends the membership, if the client is a member.
	leave(ctx context.Context) error
	// listen passes the pushes from now on to deliver, as the tab that makes the calls. It does not make the client a member. It returns the reason why they ended.
	listen(ctx context.Context, deliver func(event)) error
}

// event is a push of the topic counted, or a gap.
type event struct {
	n   int
	gap bool
}

// refusal is an error with the label of a code.
type refusal struct{ code, message string }

func (r refusal) Error() string { return r.code + ": " + r.message }

func codeOf(err error) string {
	if r, ok := errors.AsType[refusal](err); ok {
		return r.code
	}
	return wire.CodeOf(err).Label()
}

// methodOf returns the name of a method in a session. The apps' names differ, because the nodes' own methods take precedence.
func methodOf(id, name string) string {
	if strings.HasPrefix(id, "typescript:") || strings.HasPrefix(id, "python:") {
		return "app." + name
	}
	return name
}
