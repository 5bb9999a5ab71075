// Package discovery has the peer call with which a node looks for its cluster. An intact node and a damaged node both make
// this call, and both respond to it.
package discovery

import (
	"context"
	"errors"
	"os"
	"strings"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/rpcnet/peer"
)

// Method asks a node who it is, and what it knows of its cluster and its leader.
var Method = peer.Method[*wire.FindReq, *wire.FindResp]{Name: "find", ServedBy: peer.AnyNode}

const (
	// WarnAfter is how long a node looks for its cluster before it logs a warning.
	WarnAfter = 2 * time.Second
	// WarnEvery is the time between further warnings.
	WarnEvery = 10 * time.Second
)

// ShortCause returns a short text for the error of a failed call to another node, such as "connection refused" or "no
// answer". It is for messages that already name the node's address.
func ShortCause(err error) string {
	var sys *os.SyscallError
	switch {
	case errors.As(err, &sys):
		return sys.Err.Error()
	case errors.Is(err, context.DeadlineExceeded):
		return "no answer"
	}
	return err.Error()
}

// DescribeWait returns the advice for the operator of a cluster that has a damaged node and no leader. The argument
// lists the addresses of the nodes that have not responded, which the operator is asked to start.
func DescribeWait(silent []string) string {
	const advice = "the cluster waits for a majority of intact voters, so that no acknowledged write is lost"
	if len(silent) == 0 {
		return advice + ": if it has none, see `baton recover`"
	}
	return advice + ": start " + strings.Join(silent, ", ") + ", or see `baton recover` if that is impossible"
}
